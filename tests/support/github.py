"""A client of ``/api/v3`` for in-process nodes, and a function that validates responses against
GitHub's own schemas."""

from base64 import b64encode
from typing import get_args

from tests.support.asgi import ask
from tests.support.consent import reusing
from tests.support.in_process.runtime import A

WEB = "acme/web"
NATIVE = f"/repos/{WEB}/commits"


class Api:
    def __init__(self, site, node=A, token=""):
        self.app = site.apps[node]
        self.headers = {"Authorization": f"token {token}"} if token else {}

    async def __call__(self, method, path, body=None, status=None, **headers):
        """Sends a request. Relative paths are resolved against ``WEB``.
        Expects success unless ``status`` is given."""
        target = path if path.startswith("/") else f"/api/v3/repos/{WEB}/{path}"
        target = reusing(method, target)
        headers = self.headers | {name.replace("_", "-"): value for name, value in headers.items()}
        answer = await ask(
            self.app,
            method,
            target,
            headers=headers,
            **{"body" if isinstance(body, bytes) else "json_body": body},
        )
        assert answer.status == status if status else answer.status < 300, (
            method,
            path,
            answer.status,
            answer.body[:500],
        )
        return answer

    async def get(self, path):
        return (await self("GET", path)).json

    async def create(self, kind, **body):
        return (await self("POST", f"git/{kind}", body, 201)).json.get("sha")


def file(text="x", **more):
    """Returns the body of a PUT request for one file."""
    return {"message": "Work", "content": b64encode(text.encode()).decode(), **more}


def files(contents, **more):
    """Returns the body of a commit request to the native API."""
    return {
        "message": "Work",
        "files": [{"path": path, "content": content} for path, content in contents.items()],
        **more,
    }


def validate(model, answer):
    from githubkit_schemas.latest import models  # slow to import

    for each in answer if isinstance(answer, list) else [answer]:
        getattr(models, model).model_validate(each)


def validate_part(model, answer):
    """Like ``validate``, for a fake's answer that has only some of the fields, and no others."""
    from githubkit_schemas.latest import models  # slow to import

    for each in answer if isinstance(answer, list) else [answer]:
        _validate_fields(getattr(models, model), each)


def _validate_fields(model, given):
    from pydantic import BaseModel, TypeAdapter

    def models_in(annotation):
        if isinstance(annotation, type) and issubclass(annotation, BaseModel):
            return [annotation]
        return [each for part in get_args(annotation) for each in models_in(part)]

    model.model_rebuild()
    fields = {each.alias or name: each for name, each in model.model_fields.items()}
    for name, value in given.items():
        assert name in fields, f"{model.__name__} has no field {name}"
        inner = models_in(fields[name].annotation)
        if inner and value:
            for each in value if isinstance(value, list) else [value]:
                _validate_fields(inner[0], each)
        else:
            TypeAdapter(fields[name].annotation).validate_python(value)
