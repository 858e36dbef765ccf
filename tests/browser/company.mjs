// A company's network on loopback: a real OpenID provider, and a load balancer that sends each request to the next node.
// The script prints both URLs, reads the nodes' URLs from standard input, and exits when standard input is closed.
import { once } from "node:events";
import { createServer, request } from "node:http";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";

const { default: Provider } = await import(createRequire(`${process.argv[2]}/`).resolve("oidc-provider"));

async function listen(handler) {
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

let nodes = [], turn = 0;
const site = await listen((asked, answer) => {
  const options = { method: asked.method, headers: asked.headers };
  const node = asked.url.includes("/-/static/") ? nodes[0] : nodes[turn++ % nodes.length];
  const forwarded = request(node + asked.url, options, (got) => got.pipe(answer.writeHead(got.statusCode, got.headers)));
  asked.pipe(forwarded.on("error", () => answer.destroy()));
}) + "/git";

// The provider's own sign-in page loads a font from the internet, so this script serves a plain one.
async function interact(asked, answer) {
  const { params } = await provider.interactionDetails(asked, answer);
  if (asked.method === "GET") {
    return answer.writeHead(200, { "content-type": "text/html" }).end('<form method="post"><input name="login"></form>');
  }
  const accountId = new URLSearchParams(await text(asked)).get("login");
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(asked, answer, { login: { accountId }, consent: { grantId: await grant.save() } });
}

const issuer = await listen((asked, answer) => (asked.url.startsWith("/interaction/") ? interact : serve)(asked, answer));
const provider = new Provider(issuer, {
  clients: [{ client_id: "gitquorum", client_secret: "a secret: 100%", redirect_uris: [`${site}/-/sign-in/corp/callback`] }],
  pkce: { required: () => true },
  claims: { openid: ["sub"], profile: ["preferred_username", "groups"] },
  features: { devInteractions: { enabled: false } },
  findAccount: (_, accountId) => ({
    accountId,
    claims: () => ({ sub: accountId, preferred_username: `${accountId}@example.org`, groups: ["Web team"] }),
  }),
});
const serve = provider.callback();

console.log(JSON.stringify({ issuer, site }));
for await (const line of createInterface({ input: process.stdin })) nodes = JSON.parse(line);
process.exit();
