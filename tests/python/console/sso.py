"""Single sign-on against oidc-provider-mock, which is on another site than the console."""

import json
import re
import time

from application import TOOLS
from playwright.sync_api import expect
from rig import User

ADDRESS = "127.0.9.1:9400"
ISSUER, CONSOLE = f"https://{ADDRESS}", "https://127.0.0.1:8443"
CURL = "curl --silent --show-error --fail --cacert tls.pem"
RULES = '[{"claims": {"groups": "kms"}, "caller": "sso.{sub}", "default_instance": "shop"}]'


def start(cluster):
    """Start the provider and a team console that is registered there. Returns the client id."""
    cluster.shell(
        "openssl req -x509 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1,IP:127.0.9.1 "
        "-addext basicConstraints=CA:FALSE -newkey ec -pkeyopt ec_paramgen_curve:P-256 "
        "-keyout tls.key -out tls.pem"
    )
    script = __file__.replace("sso.py", "provider.py")
    cluster.start("provider", TOOLS / "oidc/bin/python", script, ADDRESS, "tls.pem", "tls.key")
    cluster.until(f"{CURL} {ISSUER}/jwks")
    wanted = json.dumps({"redirect_uris": [f"{CONSOLE}/sign-in/callback"]})
    client = json.loads(cluster.shell(f"{CURL} --json '{wanted}' {ISSUER}/oauth2/clients"))
    (cluster.folder / "client.secret").write_text(f"\ufeff{client['client_secret']}\r\n")
    command = f"""twinkeep console --listen 127.0.0.1:8443 --url {CONSOLE}
        --tls-certificate tls.pem --tls-key tls.key --oidc-issuer {ISSUER} --oidc-ca tls.pem
        --oidc-client-id {client["client_id"]} --oidc-client-secret-file client.secret"""
    cluster.start("team", *command.split())
    cluster.until(f"{CURL} {CONSOLE}/sign-in")
    return client["client_id"]


def restart_console(cluster):
    """Reset the count of sign-in attempts."""
    cluster.stop("team")
    cluster.start("team", *cluster.running["team"].args)
    cluster.until(f"{CURL} {CONSOLE}/sign-in")


def visitor(user):
    return User(user.context.browser, ignore_https_errors=True)


def go_to_provider(member):
    member.page.goto(CONSOLE + "/sign-in")
    member.inspect("sign-in-sso")
    member.page.get_by_role("link", name="Use single sign-on").click()
    member.page.wait_for_url(ISSUER + "/**")


def sign_in(cluster, member, name, changed=None, **claims):
    """Sign in at the provider. `changed` names a parameter of the request that gets another value."""
    cluster.shell(f"{CURL} -X PUT --json '{json.dumps({'groups': ['kms'], **claims})}' {ISSUER}/users/{name}")
    go_to_provider(member)
    if changed:
        member.page.goto(member.page.url.replace(f"&{changed}=", f"&{changed}=x"))
    member.page.get_by_placeholder("sub").fill(name)
    with member.page.expect_request(re.compile("/sign-in/callback")) as callback:
        member.page.get_by_role("button", name="Authorize").click()
    # The provider's page reports its blocked style sheet.
    member.errors.clear()
    return callback.value.url


def is_refused(member, why):
    expect(member.page.get_by_role("alert")).to_contain_text(why)
    assert "__Host-twinkeep" not in [cookie["name"] for cookie in member.context.cookies()]


def provider_is_trusted(cluster, user):
    client_id, ann = start(cluster), visitor(user)
    sign_in(cluster, ann, "ann")
    is_refused(ann, "not signed by a trusted issuer")

    user.open("access")
    user.follow("JWT issuers")
    user.follow("Add issuer")
    values = {"Name": "sso", "Issuer": ISSUER, "Audiences": "other-client", "Rules": "[\n{}]"}
    values["CA certificate"] = (cluster.folder / "tls.pem").read_text()
    user.refused("Add issuer", values, "Rules", "line 2")
    user.refused("Add issuer", {"Rules": '[{"caller": "sso.{sub}"}]'}, "Rules", 'Add "default_instance"')
    user.submit("Add issuer", {"Rules": RULES})
    sign_in(cluster, ann, "ann")
    is_refused(ann, "none of the issuer's audiences")
    user.follow("Edit")
    user.submit("Save issuer", {"Audiences": f"other-client\n{client_id}"})
    user.inspect("access-issuers-listed")
    user.follow("Add issuer")
    user.refused("Add issuer", values, "Name", "has this name")

    sign_in(cluster, ann, "ann")
    ann.arrive()
    assert ann.open("access/me").headers["strict-transport-security"] == "max-age=31536000"
    assert "strict-transport-security" not in user.open("access/me").headers
    expect(ann.fact("Caller")).to_have_text("sso.ann")
    # The console's own context is the admin's.
    assert ann.open("access/issuer").status == 403
    [cookie] = ann.context.cookies(CONSOLE)
    assert cookie["sameSite"] == "Strict"
    ann.context.close()


def outdated_issuer_form_is_refused(cluster, user):
    other = visitor(user)
    other.sign_in(cluster.link())
    for admin in user, other:
        admin.open("access/issuer?name=sso")
    other.submit("Save issuer", {"Key set URL": f"{ISSUER}/jwks"})
    user.send("Save issuer")
    assert f"{ISSUER}/jwks" in cluster.cli("access", "list-jwt-issuers")
    user.sees("changed after you opened")
    other.context.close()


def wrong_responses_are_refused(cluster, user):
    ann, other = visitor(user), visitor(user)
    for change, why in [
        ({"changed": "state"}, "started elsewhere"),
        ({"changed": "nonce"}, "nonce claim does not match"),
        ({"changed": "code_challenge"}, "invalid_grant"),
        # The nodes accept this audience, so only the console can refuse it.
        ({"aud": "other-client"}, "aud claim does not match"),
        ({"groups": ["sales"]}, "matches none of the issuer's rules"),
    ]:
        callback = sign_in(cluster, ann, "ann", **change)
        is_refused(ann, why)
    ann.inspect("sign-in-refused")
    ann.page.goto(callback)
    is_refused(ann, "invalid_grant")
    other.page.goto(callback)
    is_refused(other, "started elsewhere")
    ann.context.close()
    other.context.close()


def session_ends_with_its_token(cluster, user):
    restart_console(cluster)
    ann, end = visitor(user), int(time.time()) + 30
    sign_in(cluster, ann, "ann", exp=end)
    ann.arrive()
    ann.open("operations")
    ann.sees("Sign in to Twinkeep")
    assert time.time() >= end
    ann.context.close()
