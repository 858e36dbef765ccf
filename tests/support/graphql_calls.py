"""Sends GraphQL queries about the repository of a team."""

ON_WEB = '{repository(owner:"acme",name:"web"){%s}}'


async def ask(api, query, agent="a test", **variables):
    body = {"query": query, "variables": variables}
    return (await api("POST", "/api/graphql", body, user_agent=agent)).json


async def data(api, query, **variables):
    """Returns the value of the query's first field."""
    answer = await ask(api, query, **variables)
    assert "errors" not in answer
    return next(iter(answer["data"].values()))


async def error(api, query, **variables):
    first = (await ask(api, query, **variables))["errors"][0]
    return f"{first.get('type')}: {first['message']}"


async def pull(api, fields, number=1):
    return (await data(api, ON_WEB % f"pullRequest(number:{number}){{{fields}}}"))["pullRequest"]
