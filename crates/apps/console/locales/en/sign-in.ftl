sign-in-title = Sign in to Twinkeep
sign-in-submit = Sign in
sign-in-continue = Continue to the console
sign-in-link = Sign-in link
sign-in-link-hint = Run `twinkeep console link`, then open the link or paste it here. Each link works once.
sign-in-link-used = This link was already used or has expired. For another, run `twinkeep console link`, or `make console` if you started with `make run`.
sign-in-token = Token
sign-in-token-hint = Your bearer token or JWT. An admin creates tokens under Access, or with `twinkeep access create-token`.
sign-in-token-malformed = Paste the token alone, without spaces or line breaks.
sign-in-token-long = The token is over the limit of 16 KiB.
sign-in-too-many = Too many attempts. Wait a minute.
sign-in-sessions-full = This console has { $count } sessions. Try again later.
sign-in-no-configuration = The console cannot load its configuration. Its log has the cause.
sign-in-no-quorum = The nodes cannot reach their peers, so nobody can sign in. Start the other nodes. `twinkeep unseal` still works.
sign-in-failed = The nodes could not check the token: `{ $code }`. The console's log has the cause.
sign-in-no-node = No node accepted the connection. Check that the nodes are running.
sign-in-no-node-or-trust = No node accepted the connection. Check that the nodes are running, and that their `api.trusted-proxies` lists this console.

## Single sign-on

sign-in-sso = Use single sign-on
sign-in-wrong-state = This sign-in has expired or was started elsewhere. Sign in again.
sign-in-wrong-claim = The provider's ID token is not for this sign-in: its `{ $claim }` claim does not match.
sign-in-provider-refused = The identity provider refused the sign-in with `{ $code }`. Try again, or ask the provider's admin.
sign-in-provider-explained = The identity provider refused the sign-in with `{ $code }`: { $description }
sign-in-provider-failed = The identity provider cannot be used. The console's log has the cause. You can still sign in with a token.

## Refused requests

sign-in-session-ended = Your session has ended. Sign in again in another tab, then submit this form again.
sign-in-old-form = This form is from an earlier session. Check it and submit it again.
sign-in-wrong-host = Open this console at { $url }
sign-in-other-site = The request came from another site.
sign-in-method = Use GET or POST.
sign-in-form-large = The form is larger than { $kib } KiB. Shorten its longest field.
sign-in-form-slow = The form arrived too slowly. Try again.
