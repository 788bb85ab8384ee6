"""Forty people in six teams sign in: python tests/python/console/company.py PATH_TO_TWINKEEP.

The addresses are fixed, so run it in a private network.
"""

import json
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import new_cluster
import sso
from application import REPOSITORY, TOOLS
from rig import eventually

TEAMS = ["payments", "search", "mobile", "data", "infra", "web"]
PEOPLE = {"ann": TEAMS[:2], **{f"p{number}": [TEAMS[number % 6]] for number in range(39)}}
A, B, ROOT = "127.0.0.11", "127.0.2.11", "--root init/endpoint-root.pem"


def home(name):
    """Returns the shell lines that act as a person, whose system trusts the provider."""
    return f"export XDG_CONFIG_HOME=$PWD/homes/{name} SSL_CERT_FILE=tls.pem\n"


def set_user(cluster, name, groups, **claims):
    claims = json.dumps({"groups": groups, **claims})
    cluster.shell(f"{sso.CURL} -X PUT --json '{claims}' {sso.ISSUER}/users/{name}")


def log_in(cluster, name, arguments, act, before=""):
    """Runs `twinkeep login`, and calls `act` with the line that says where to sign in."""
    command = ["bash", "-ec", f"{home(name)}{before} exec twinkeep login {arguments}"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, cwd=cluster.folder, env=cluster.env, text=True, **pipes) as login:
        try:
            first = login.stderr.readline()
            assert f"signs you in at {sso.ISSUER}" in first, first
            act(login.stderr.readline())
            printed, errors = login.communicate(timeout=120)
        finally:
            login.kill()
    assert login.returncode == 0 and f"sso.{name}" in printed, errors


def with_device_code(cluster, name, arguments=f"{A} {ROOT}"):
    def enter(line):
        page, code = re.fullmatch(r"Open (\S+) and enter the code (\w+)\n", line).groups()
        cluster.shell(f"{sso.CURL} -d code={code} -d sub={name} {page}")

    log_in(cluster, name, arguments, enter)


def with_browser(cluster, user, name, arguments):
    opened, person = cluster.folder / f"{name}.url", sso.visitor(user)
    opened.write_text("")
    (cluster.folder / "browser").write_text(f'#!/bin/sh\necho "$1" >{opened}\n')
    (cluster.folder / "browser").chmod(0o700)

    def authorize(_):
        person.page.goto(eventually(opened.read_text).strip())
        person.page.get_by_placeholder("sub").fill(name)
        person.page.get_by_role("button", name="Authorize").click()
        person.page.get_by_text("You can close this page").wait_for()

    log_in(cluster, name, arguments, authorize, "BROWSER=./browser")
    person.context.close()


def readable(cluster, name, teams=TEAMS, options=""):
    """Returns the teams whose secret a person can read."""
    ran = {
        team: cluster.run(f"{home(name)}twinkeep {options} secret get db --instance {team}") for team in teams
    }
    assert all(one.returncode in (0, 3, 4) for one in ran.values()), ran
    return [team for team, one in ran.items() if one.stdout.strip() == team]


def seven_commands_give_everybody_their_access(cluster, user):
    console = sso.start(cluster)
    wanted = json.dumps(
        {"redirect_uris": ["http://127.0.0.1:8250/callback"], "token_endpoint_auth_method": "none"}
    )
    cluster.client = json.loads(cluster.shell(f"{sso.CURL} --json '{wanted}' {sso.ISSUER}/oauth2/clients"))[
        "client_id"
    ]
    cluster.shell("twinkeep access put-policy --caller admin --cluster-wide --template secret-admin")
    cluster.shell("twinkeep instance create main")
    for team in TEAMS:
        cluster.shell(f"twinkeep instance create {team}; printf {team} >value")
        cluster.until(f"twinkeep secret create db --instance {team} --file value")
    assert "offers no sign-in" in cluster.run(f"{home('ann')}twinkeep login {A} {ROOT}").stderr

    commands = [
        f"""twinkeep access put-jwt-issuer sso --issuer {sso.ISSUER} --ca-file tls.pem \
            --audience {console} --audience {cluster.client} --login-client-id {cluster.client} \
            --caller 'sso.{{sub}}' --groups-claim groups --default-instance main""",
        *(
            f"twinkeep access put-policy --caller group:sso:{team} --instance {team} --template secret-reader"
            for team in TEAMS
        ),
    ]
    assert len(commands) <= 10 and len(PEOPLE) == 40
    for command in commands:
        cluster.until(command)

    def check(name):
        set_user(cluster, name, PEOPLE[name])
        with_device_code(cluster, name)
        assert readable(cluster, name, [*PEOPLE[name], "web"]) == PEOPLE[name], name

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(check, PEOPLE))
    [file] = (cluster.folder / "homes/ann/twinkeep").glob("*.sign-in")
    assert file.stat().st_mode & 0o777 == 0o600


def person_in_two_teams_has_the_access_of_both(cluster, user):
    with_browser(cluster, user, "ann", "")
    assert readable(cluster, "ann") == PEOPLE["ann"]
    ann = sso.visitor(user)
    sso.sign_in(cluster, ann, "ann", groups=PEOPLE["ann"])
    ann.arrive()
    for team in TEAMS[:3]:
        assert ann.open(f"secrets/view?instance={team}&secret=db").ok == (team in PEOPLE["ann"]), team
    ann.context.close()


def libraries_and_vault_use_the_sign_in(cluster, user):
    package = shutil.copytree(REPOSITORY / "clients/python/src/twinkeep", cluster.folder / "twinkeep")
    python = f"{TOOLS}/venv/bin/python -B"
    cluster.shell(f"{python} {REPOSITORY}/clients/python/codegen/generate.py {package}")
    script = "import twinkeep; print(twinkeep.Client.from_context().get_caller_identity().caller)"
    assert cluster.shell(f"{home('ann')}{python} -c '{script}'") == "sso.ann\n"
    vault = f"""twinkeep token | sed 's/^/X-Vault-Token: /' |
        curl -sSf --cacert init/endpoint-root.pem -H @- https://{A}:7103/v1/auth/token/lookup-self"""
    assert "sso.ann" in cluster.shell(home("ann") + vault)


def former_member_loses_access_when_the_token_expires(cluster, user):
    set_user(cluster, "bob", TEAMS[:2], lifetime=20)
    with_device_code(cluster, "bob")
    cluster.shell(f"{home('bob')}twinkeep token >old.jwt")
    set_user(cluster, "bob", TEAMS[1:2], lifetime=8)
    assert readable(cluster, "bob", TEAMS[:1], "--token-file old.jwt") == TEAMS[:1]
    eventually(lambda: not readable(cluster, "bob", TEAMS[:1], "--token-file old.jwt"))
    assert readable(cluster, "bob", TEAMS[:2]) == TEAMS[1:2]


def concurrent_commands_share_a_rotating_refresh_token(cluster, user):
    def until_three_tokens(_):
        seen = set()
        eventually(lambda: seen.add(cluster.shell(f"{home('bob')}twinkeep token")) or len(seen) == 3)

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(until_three_tokens, range(6)))
    assert readable(cluster, "bob", TEAMS[:2]) == TEAMS[1:2]


def logout_revokes_the_refresh_token(cluster, user):
    [file] = (cluster.folder / "homes/bob/twinkeep").glob("*.sign-in")
    shutil.copy(file, cluster.folder / "copy.sign-in")
    token = json.loads(file.read_text())["session"]["refresh_token"]
    cluster.shell(f"{home('bob')}twinkeep logout")
    assert token not in file.read_text()
    assert "you have signed out" in cluster.shell(f"{home('bob')}twinkeep whoami 2>&1", code=3)
    copied = f"{home('bob')}twinkeep token --token-file copy.sign-in"
    eventually(lambda: cluster.run(copied).returncode == 3)
    error = cluster.run(copied).stderr
    assert "invalid_grant" in error and token not in error, error


def client_of_another_cluster_needs_confirmation(cluster, user):
    # Her context of zone a's node looks like another cluster once it no longer lists zone b's.
    cluster.shell(f"{home('p0')}twinkeep context set {A} --endpoint {A}:7100")
    refused = cluster.shell(f"{home('p0')}twinkeep login {B} {ROOT} 2>&1", code=2)
    assert f"act as you in your context {A}" in refused, refused
    with_device_code(cluster, "p0", f"{B} {ROOT} --client-id {cluster.client} --oidc-ca tls.pem")


def both_flows_work_while_a_zone_is_down(cluster, user):
    cluster.stop("a")
    # Her context has learned zone b's node, although she named only zone a's.
    cluster.until(f"{home('ann')}twinkeep secret get db --instance search")
    with_device_code(cluster, "ann", "--device-code")
    set_user(cluster, "cat", TEAMS[:2])
    with_browser(cluster, user, "cat", f"{A} {B} {ROOT}")
    for name in "ann", "cat":
        assert readable(cluster, name) == TEAMS[:2]


# Each step uses what earlier ones created.
STEPS = [
    seven_commands_give_everybody_their_access,
    person_in_two_teams_has_the_access_of_both,
    libraries_and_vault_use_the_sign_in,
    former_member_loses_access_when_the_token_expires,
    concurrent_commands_share_a_rotating_refresh_token,
    logout_revokes_the_refresh_token,
    client_of_another_cluster_needs_confirmation,
    both_flows_work_while_a_zone_is_down,
]

if __name__ == "__main__":
    new_cluster.main(sys.argv[1], "", steps=STEPS)
