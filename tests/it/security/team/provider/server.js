// Three providers of OpenID Connect on loopback, all of them oidc-provider: one for people, and two that sign the claims of the
// jobs of GitHub and of GitLab. Every request is printed as `PORT PATH`.
//
//   node server.js REDIRECT-URL      with tls.pem and tls.key in the current folder
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { createRequire } from "node:module";

const installed = process.env.SHOAL_OIDC_PROVIDER;
const { default: Provider } = await import(createRequire(`${installed}/`).resolve("oidc-provider"));
const tls = { cert: readFileSync("tls.pem"), key: readFileSync("tls.key") };

const ACCOUNTS = {
  anna: { email: "anna@example.com", email_verified: true, groups: ["devs"] },
  bob: { email: "bob@example.com", email_verified: true, groups: ["devs", "ops"] },
  mallory: { email: "boss@example.com", email_verified: false, groups: [] },
};

function keys(...kind) {
  const key = generateKeyPairSync(...kind).privateKey.export({ format: "jwk" });
  return { keys: [{ ...key, kid: randomUUID() }] };
}

function serve(port, answer) {
  const server = createServer(tls, (request, response) => {
    const url = new URL(request.url, "https://127.0.0.1");
    console.log(port, url.pathname);
    answer(request, response, url);
  });
  server.listen(port, "127.0.0.1");
}

function people(port) {
  const provider = new Provider(`https://127.0.0.1:${port}`, {
    jwks: keys("rsa", { modulusLength: 2048 }),
    clients: [
      {
        client_id: "shoal",
        client_secret: "never shown/+%",
        redirect_uris: [process.argv[2]],
        grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
      },
    ],
    pkce: { required: () => true },
    features: { deviceFlow: { enabled: true } },
    claims: { openid: ["sub"], email: ["email", "email_verified"], groups: ["groups"] },
    conformIdTokenClaims: false,
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...ACCOUNTS[sub] }) }),
  });
  // Without an interval a client waits for five seconds.
  provider.use(async (context, next) => {
    await next();
    if (context.body?.device_code) context.body.interval = 1;
  });
  serve(port, provider.callback());
}

// `/job?audience=…&CLAIM=…` answers as GitHub's runner does. `/rotate` replaces the key.
function jobs(port, alg, ...kind) {
  const create = () =>
    new Provider(`https://127.0.0.1:${port}`, {
      jwks: keys(...kind),
      clients: [{ client_id: "runner", client_secret: "x", response_types: [], grant_types: [] }],
      clientDefaults: { id_token_signed_response_alg: alg },
      formats: { customizers: { jwt: (_, token, jwt) => Object.assign(jwt.payload, token.job) } },
    });
  let provider = create();
  serve(port, async (request, response, url) => {
    if (url.pathname === "/rotate") {
      provider = create();
      return response.end();
    }
    if (url.pathname !== "/job") return provider.callback()(request, response);
    if (request.headers.authorization !== "Bearer runner") return response.writeHead(401).end();
    const { audience, ...job } = Object.fromEntries(url.searchParams);
    const server = { audience, accessTokenFormat: "jwt", jwt: { sign: { alg } } };
    const token = new provider.ClientCredentials({
      client: await provider.Client.find("runner"),
      resourceServer: new provider.ResourceServer(audience, server),
    });
    response.end(JSON.stringify({ value: await Object.assign(token, { job }).save() }));
  });
}

// It answers without an end, or sends its visitors elsewhere.
function hostile(port) {
  serve(port, (_, response, url) => {
    if (url.pathname.startsWith("/moved/")) {
      return response.writeHead(302, { location: "https://127.0.0.1:9441/elsewhere" }).end();
    }
    const more = () => response.write(" ".repeat(1 << 16), (error) => error || more());
    more();
  });
}

people(9441);
jobs(9442, "RS256", "rsa", { modulusLength: 2048 });
jobs(9443, "ES256", "ec", { namedCurve: "P-256" });
hostile(9444);
