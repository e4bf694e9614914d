// npm's oidc-provider, and a person who logs in at it.
//   node provider.mjs TOOLS serve PORT       the groups of each person are in groups.json
//   node provider.mjs TOOLS visit URL NAME   follows redirects, and sends each form
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

const [tools, action, target, name] = process.argv.slice(2);

if (action === "serve") {
  const { default: Provider } = await import(pathToFileURL(createRequire(`${tools}/`).resolve("oidc-provider")));
  const claims = (sub) => ({ sub, email: `${sub}@example.org`, email_verified: true, groups: JSON.parse(readFileSync("groups.json"))[sub] });
  new Provider(`http://127.0.0.1:${target}`, {
    clients: [{
      client_id: "certus",
      application_type: "native",
      token_endpoint_auth_method: "none",
      redirect_uris: ["http://127.0.0.1/callback"],
      grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
    }],
    claims: { openid: ["sub"], email: ["email", "email_verified"], groups: ["groups"] },
    conformIdTokenClaims: false,
    features: { deviceFlow: { enabled: true } },
    findAccount: (_, accountId) => ({ accountId, claims: () => claims(accountId) }),
  }).listen(Number(target), "127.0.0.1", () => console.log("listening"));
} else {
  const cookies = new Map();
  let [url, body] = [target, undefined];
  for (let step = 0; step < 30; step++) {
    const headers = { cookie: [...cookies].map((cookie) => cookie.join("=")).join("; ") };
    const response = await fetch(url, { method: body ? "POST" : "GET", body, headers, redirect: "manual" });
    response.headers.getSetCookie().forEach((cookie) => cookies.set(...cookie.split(";")[0].split("=")));
    const page = await response.text();
    const next = response.headers.get("location") ?? page.match(/<form[^>]* action="([^"]*)"/)?.[1];
    if (!next) {
      console.log(page);
      process.exit(response.ok ? 0 : 1);
    }
    const hidden = [...page.matchAll(/<input type="hidden" name="([^"]*)" value="([^"]*)"/g)].map((found) => found.slice(1));
    body = response.headers.has("location") ? undefined : new URLSearchParams([...hidden, ["login", name], ["password", name]]);
    url = new URL(next, url);
  }
  process.exit(1);
}
