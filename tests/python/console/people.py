"""An engineer whose access comes from groups, and its name in the console and the CLI."""

import base64
import json
import subprocess
import time

from guards import team_console
from playwright.sync_api import expect
from resources import audit_table_fits_a_laptop, stays_text
from rig import User, eventually

CALLER = "acme." + "4f" * 20
GROUP = "group:acme:/Eng/Pay 100%"
NAME = "<img src=x onerror=alert(1)>\u202eAnn\x1b[2J"
SHOWN = r"<img src=x onerror=alert(1)>\u{202e}Ann\u{1b}[2J"


def encoded(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(cluster, line):
    return subprocess.run(["openssl", *line.split()], cwd=cluster.folder, check=True, capture_output=True)


def trust_issuer(cluster):
    openssl(cluster, "genpkey -algorithm ed25519 -out acme.key")
    public = openssl(cluster, "pkey -in acme.key -pubout -outform DER").stdout[-32:]
    issuer = {
        "name": "acme",
        "issuer": "acme",
        "audiences": ["twinkeep"],
        "jwks": json.dumps({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": encoded(public)}]}),
        "rules": [{"caller": "acme.{sub}", "defaultInstanceId": "team-pay"}],
        "groupsClaim": "groups",
        "displayClaim": "name",
    }
    cluster.call("PutJwtIssuer", "admin", issuer=issuer)


def jwt(cluster):
    now = int(time.time())
    claims = {"iss": "acme", "aud": "twinkeep", "sub": CALLER.removeprefix("acme."), "name": NAME}
    claims |= {"groups": [GROUP.removeprefix("group:acme:")], "iat": now, "exp": now + 1800}
    message = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims))
    (cluster.folder / "acme.message").write_text(message)
    signature = openssl(cluster, "pkeyutl -sign -rawin -inkey acme.key -in acme.message").stdout
    return f"{message}.{encoded(signature)}"


def group_gets_its_access_in_the_console(cluster, user):
    for team in "team-pay", "team-data":
        cluster.cli("--as", "admin", "instance", "create", team)
        cluster.call("GetStatus")
        cluster.cli("key", "create", "--instance", team, "--alias", f"alias/{team}-key")
    for name in "shared/report", "private/payroll":
        user.open("secrets/create?instance=team-data")
        user.submit("Create secret", {"Name": name, "Value": "text"})
    trust_issuer(cluster)

    user.open("access/grant")
    user.submit("Grant role", {"Caller": GROUP, "Instance": "team-pay"})
    user.open("access?caller=acme")
    user.follow(GROUP)
    user.sees("Instance team-pay", user.card("Roles"))
    user.follow("Attach policy")
    user.fill({"Instance": "team-data"})
    policy = {"Policy name": "reports", "Template": "secret-reader", "Resources": "secret/shared/*"}
    user.submit("Attach policy", policy)
    [stored] = cluster.call("ListPolicies", filter={"caller": GROUP})["policies"]
    assert stored["target"]["name"] == "reports"


def engineer_opens_on_what_its_groups_can_use(cluster, user):
    with team_console(cluster, "--no-proxy-protocol") as (url, _):
        ann = User(user.context.browser, ignore_https_errors=True)
        ann.page.goto(url)
        ann.fill({"Token": jwt(cluster)})
        ann.press("Sign in")
        ann.arrive()
        ann.sees("alias/team-pay-key", ann.card("Keys that you can use"))
        ann.sees("team-data", ann.card("Secrets that you can read"))
        expect(ann.main.locator("tbody tr")).to_have_count(2)
        ann.inspect("home-engineer")
        ann.follow("shared/report")
        ann.open("keys")
        ann.follow("alias/team-pay-key")
        ann.context.close()


def name_is_text_beside_its_caller(cluster, user):
    eventually(lambda: SHOWN in cluster.cli("access", "people", "--search", "ann"))
    grants = [{"role": "ROLE_KEY_USER", "instanceId": "team-data"}]
    cluster.call("GrantRoles", "admin", caller=CALLER, grants=grants)
    key = "team-data/alias/team-data-key"
    for command in "list", f"who-can --key {key}", f"explain {CALLER} Encrypt --key {key}":
        assert f'{CALLER} ("{SHOWN}")' in cluster.cli("access", *command.split())
    for page in "access/people", "access?caller=acme", f"keys/callers?key={key}", "search?q=onerror":
        user.open(page)
        user.sees(SHOWN, user.row(CALLER).first)
        stays_text(user)
    user.open(f"access/caller?caller={CALLER}")
    user.sees(GROUP, user.card("Person"))
    user.inspect("access-person")

    eventually(lambda: cluster.audit("--caller", CALLER, "--operation", "DescribeSecret"))
    user.open(f"audit?caller={CALLER}&operation=DescribeSecret")
    for text in SHOWN, "secret/shared/report":
        user.sees(text, user.row("DescribeSecret").first)
    audit_table_fits_a_laptop(user)
    for export in "Export CSV", "Export JSON":
        assert not {"\x1b", "\u202e"} & set(user.download(export)[1].decode())
