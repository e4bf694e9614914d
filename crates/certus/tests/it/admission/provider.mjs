// npm's oidc-provider, and a person who logs in at it.
//   node provider.mjs TOOLS PORT [AS]  as strict as the provider AS; the groups of each person are in groups.json
//   GET /visit/NAME/URL                the person follows redirects, and sends each form; returns her last page
import { createHash } from "node:crypto";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

const [tools, port, name] = process.argv.slice(2);

const EMAIL = ["email", "email_verified"];
// redirect: as registered; a port in it must match. token: the claims of the ID token; userinfo has all but `never`.
// scopes: those that the client may ask for. pending: the status of a poll before the login.
const USUAL = { path: "", redirect: "http://127.0.0.1/callback", token: [...EMAIL, "groups"], never: [], listed: ["groups"], pending: 400 };
const exact = `http://localhost:${process.env.REDIRECT_PORT}/callback`;
const PROVIDERS = {
  thin: { token: ["roles"] },
  directory: { token: ["roles", "upn"] },
  okta: { redirect: exact, token: ["email"] },
  auth0: { path: "/", redirect: exact, token: [...EMAIL, "https://example.org/roles"], listed: [], pending: 403 },
  entra: { redirect: "http://localhost", token: ["email", "preferred_username", "oid", "tid", "uti", "roles"], never: ["email_verified", "groups"], listed: [], graph: "graph.example.org" },
  keycloak: { scopes: "openid email profile", prefix: "/", needsDevicePkce: true },
  gitlab: { token: EMAIL, scopes: "openid email profile", listed: [], prefix: "acme/", hidesDeviceEndpoint: true },
  google: { token: [...EMAIL, "hd"], never: ["groups"], listed: [], secret: "SECRET", pending: 428, urlField: "verification_url", scopeUrl: "https://www.googleapis.com/auth/userinfo." },
};

const { default: Provider } = await import(pathToFileURL(createRequire(`${tools}/`).resolve("oidc-provider")));
const as = { ...USUAL, ...PROVIDERS[name] };
const claims = (sub, use, client) => {
  // At the wiki, everybody is in the group ops.
  const roles = client === "wiki" ? ["ops"] : JSON.parse(readFileSync("groups.json"))[sub];
  // A second account with the addresses of ann.
  const person = sub === "twin" ? "ann" : sub;
  const all = {
    email: ["directory", "entra"].includes(name) && sub === "max" ? undefined : `${person}@example.org`,
    email_verified: true, oid: `oid-${sub}`,
    upn: as.token.includes("upn") ? `u-${person}@example.org` : undefined,
    preferred_username: as.token.includes("preferred_username") ? `u-${person}@example.org` : undefined,
    ...(as.graph && { tid: "tenant", uti: "token" }),
    roles, "https://example.org/roles": roles,
    groups: roles.map((role) => (as.prefix ?? "") + role), hd: roles.includes("ops") ? "example.org" : "dev.example.org",
  };
  const isSent = ([claim]) => (use === "id_token" ? as.token.includes(claim) : !as.never.includes(claim));
  return { sub, ...Object.fromEntries(Object.entries(all).filter(isSent)) };
};
const provider = new Provider(`http://127.0.0.1:${port}${as.path}`, {
  clients: ["certus", "wiki"].map((client_id) => ({
    client_id,
    client_secret: as.secret,
    application_type: as.redirect === exact ? "web" : "native",
    token_endpoint_auth_method: as.secret ? "client_secret_post" : "none",
    redirect_uris: [as.redirect],
    scope: as.scopes,
    grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
  })),
  scopes: ["openid", "profile", ...as.listed],
  claims: {
    openid: ["sub", "oid", "tid", "uti", "roles", "https://example.org/roles", "groups", "hd"],
    email: EMAIL,
    profile: ["upn", "preferred_username"],
  },
  conformIdTokenClaims: false,
  pkce: { required: () => true },
  routes: { authorization: "/oauth/authorize", device_authorization: "/oauth/authorize_device" },
  features: { deviceFlow: { enabled: true } },
  findAccount: (ctx, accountId) => ({ accountId, claims: (use) => claims(accountId, use, ctx.oidc.client.clientId) }),
});
const challenges = new Map();
provider.use(async (ctx, next) => {
  const [, person, link] = ctx.url.match(/^\/visit\/(\w*)\/(.*)/) ?? [];
  if (link) return Object.assign(ctx, await visit(decodeURIComponent(link), person));
  // Stands in for a firewall or a network zone that keeps out the managers: it takes the next request for tokens.
  if (ctx.path === "/token" && existsSync("once.status")) {
    [ctx.status, ctx.body] = [Number(readFileSync("once.status")), { error: "access_denied" }];
    return rmSync("once.status");
  }
  await next();
  const [route, form] = [ctx.oidc?.route, ctx.oidc?.body];
  if (route === "discovery") ctx.body.msgraph_host = as.graph;
  if (as.scopeUrl && ctx.body?.id_token) ctx.body.scope = ctx.body.scope.replace(/email|profile/g, `${as.scopeUrl}$&`);
  if (route === "discovery" && as.hidesDeviceEndpoint) {
    Object.assign(ctx.body, { device_authorization_endpoint: undefined, grant_types_supported: ["device_code"] });
  } else if (route === "device_authorization" && ctx.status === 200) {
    challenges.set(ctx.body.device_code, form.code_challenge_method === "S256" && form.code_challenge);
    const { verification_uri_complete: url, verification_uri: _, ...rest } = ctx.body;
    ctx.body = { ...rest, [as.urlField ?? "verification_uri"]: url, interval: 1 };
  } else if (ctx.body?.error === "authorization_pending") {
    ctx.status = as.pending;
    console.log("pending");
  } else if (route === "token" && form.device_code && as.needsDevicePkce) {
    const challenge = createHash("sha256").update(form.code_verifier ?? "").digest("base64url");
    if (challenge !== challenges.get(form.device_code)) [ctx.status, ctx.body] = [400, { error: "invalid_grant" }];
  }
  if (existsSync(`${route}.status`)) [ctx.status, ctx.body] = [Number(readFileSync(`${route}.status`)), "<p>the proxy</p>"];
});
provider.listen(Number(port), "127.0.0.1", () => console.log("listening"));

async function visit(link, person) {
  const cookies = new Map();
  let [url, body] = [link, undefined];
  for (let step = 0; step < 30; step++) {
    const headers = { cookie: [...cookies].map((cookie) => cookie.join("=")).join("; "), connection: "close" };
    const response = await fetch(url, { method: body ? "POST" : "GET", body, headers, redirect: "manual" });
    response.headers.getSetCookie().forEach((cookie) => cookies.set(...cookie.split(";")[0].split("=")));
    const page = await response.text();
    const next = response.headers.get("location") ?? page.match(/<form[^>]* action="([^"]*)"/)?.[1];
    if (!next) return { status: response.status, body: page };
    const hidden = [...page.matchAll(/<input type="hidden" name="([^"]*)" value="([^"]*)"/g)].map((found) => found.slice(1));
    body = response.headers.has("location") ? undefined : new URLSearchParams([...hidden, ["login", person], ["password", person]]);
    url = new URL(next, url);
  }
  return { status: 508, body: "too many steps" };
}
