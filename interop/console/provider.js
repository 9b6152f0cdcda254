// node provider.js PORT REDIRECT_URL: an OpenID Connect provider on loopback. It requires PKCE and accepts any user name.
import { createServer } from "node:http";
import Provider from "oidc-provider";

const [port, redirect] = process.argv.slice(2);
const RESOURCE = "urn:kafka";
// Extended by the injected stalls, as `outlasting` in harness/waiting.py does.
const BRIEF_SECONDS = 9 + Math.floor((4 * Number(process.env.MAX_DELAY_MS ?? 0)) / 1000);
const provider = new Provider(`http://localhost:${port}`, {
  clients: [{ client_id: "console", client_secret: "client-s3cret", redirect_uris: [redirect], grant_types: ["authorization_code", "refresh_token"] }],
  pkce: { required: () => true },
  issueRefreshToken: () => true,
  rotateRefreshToken: true,
  // The principal is not the subject, as with most providers.
  extraTokenClaims: (_, token) => ({ username: token.accountId.slice("id-".length) }),
  ttl: { AccessToken: (_, token) => (token.accountId === "id-brief" ? BRIEF_SECONDS : 600) },
  // The built-in pages load a font from another site.
  renderError: (context, error) => (context.body = error),
  features: {
    devInteractions: { enabled: false },
    resourceIndicators: {
      defaultResource: () => RESOURCE,
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({ scope: "kafka", audience: "kafka", accessTokenFormat: "jwt" }),
    },
  },
});
provider.on("grant.success", (context) => console.log("granted", context.oidc.params.grant_type));

const serve = provider.callback();
createServer(async (request, response) => {
  if (!request.url.startsWith("/interaction/")) return serve(request, response);
  const user = new URL(request.url, provider.issuer).searchParams.get("user");
  if (user === null) return response.setHeader("content-type", "text/html").end("<form><input name=user><button>Sign in</button></form>");
  if (!user) return provider.interactionFinished(request, response, { error: "access_denied" });
  const grant = new provider.Grant({ accountId: `id-${user}`, clientId: "console" });
  grant.addOIDCScope("openid");
  grant.addResourceScope(RESOURCE, "kafka");
  await provider.interactionFinished(request, response, { login: { accountId: grant.accountId }, consent: { grantId: await grant.save() } });
}).listen(port, "127.0.0.1");
