"""Sign-in, the HTTP guards, and the team console."""

import contextlib
import http.client
import re
import socket
import ssl
import subprocess
import time
from urllib.parse import urlencode, urlsplit

from playwright.sync_api import expect
from rig import User, eventually


def request(url, headers, form=None, **options):
    parts = urlsplit(url)
    kind = http.client.HTTPSConnection if parts.scheme == "https" else http.client.HTTPConnection
    with contextlib.closing(kind(parts.netloc, timeout=60, **options)) as connection:
        connection.request(
            "POST" if form else "GET", f"{parts.path}?{parts.query}", form and urlencode(form), headers
        )
        response = connection.getresponse()
        response.text = response.read().decode()
        return response


def link_works_once(cluster, user):
    link, other = cluster.link(), User(user.context.browser)
    user.sign_in(link)
    other.page.goto(link)
    other.sees("already used")
    other.inspect("sign-in")
    other.page.goto(user.base + "keys")
    other.sees("twinkeep console link")
    other.context.close()
    [cookie] = user.context.cookies()
    assert cookie["httpOnly"] and cookie["sameSite"] == "Strict" and len(cookie["path"]) > 16
    assert 0 < cookie["expires"] - time.time() <= 8 * 3600


def foreign_requests_change_nothing(cluster, user):
    url, origin = user.base + "networks/vpc", "http://" + urlsplit(user.base).netloc
    cookie = {"Cookie": "twinkeep=" + user.context.cookies()[0]["value"]}
    form = {
        "vpc": "guarded",
        "cidrs": "10.90.0.0/16",
        "csrf": user.page.locator("[name=csrf]").first.input_value(),
    }
    own = {**cookie, "Origin": origin}
    for status, response in [
        (421, request(url, {**own, "Host": "other.invalid"}, form)),
        (421, request(url, {**cookie, "Host": "other.invalid"})),
        (403, request(url, cookie, form)),
        (403, request(url, {**cookie, "Origin": "http://127.0.0.1:1"}, form)),
        (403, request(url, own, {**form, "csrf": ""})),
        (403, request(url, own, {**form, "csrf": "0" * 64})),
        (401, request(url, {"Origin": origin}, form)),
        (413, request(url, own, {"x": "x" * ((512 << 10) - 1)})),
        (413, request(url, own, {"x": "x" * (16 << 20)})),
        (401, request(url, {"Origin": origin}, {"x": "x" * (16 << 20)})),
        (400, request(url, own, [*form.items(), ("vpc", "other")])),
        (400, request(f"{url}?vpc=guarded&vpc=other", own)),
        (200, request(f"{url}?{urlencode(form)}", own)),
    ]:
        assert response.status == status, response.text
        policy = response.headers["content-security-policy"]
        assert (
            "default-src 'none'" in policy and "frame-ancestors 'none'" in policy and "unsafe" not in policy
        )
        assert response.headers["cache-control"] == "no-store"
    assert "guarded" not in str(cluster.call("DescribeNetwork"))
    assert request(url, own, form).status == 303
    assert "guarded" in str(cluster.call("DescribeNetwork"))

    # A form outlasts its session.
    user.open("networks/delete?kind=vpc&name=guarded")
    assert request(user.base + "sign-out", own, form).status == 303
    assert request(url, cookie).headers["location"] == "/sign-in"
    user.send("Delete VPC", {"Confirm": "guarded"})
    user.sees("session has ended")
    with user.context.new_page() as tab:
        tab.goto(cluster.link())
        tab.get_by_role("heading", name="Overview").wait_for()
    user.press("Delete VPC")
    user.sees("submit it again")
    expect(user.main.locator("[aria-busy]")).to_have_count(0)
    user.submit("Delete VPC")


@contextlib.contextmanager
def team_console(cluster, *options):
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    create = "openssl req -x509 -nodes -subj /CN=console -addext subjectAltName=IP:127.0.0.1 -newkey ec "
    create += "-pkeyopt ec_paramgen_curve:P-256 -keyout tls.key -out tls.pem"
    subprocess.run(create.split(), cwd=cluster.folder, check=True, capture_output=True)
    url = f"https://{address}"
    command = [cluster.program, "console", "--listen", address, "--url", url, *options]
    command += ["--tls-certificate", "tls.pem", "--tls-key", "tls.key"]
    with subprocess.Popen(command, cwd=cluster.folder, env=cluster.env, stdout=subprocess.PIPE) as console:
        try:
            assert b"Sign in" in console.stdout.readline()
            tls = ssl.create_default_context(cafile=cluster.folder / "tls.pem")

            def send(path, form=None, cookie="", source="127.9.9.9"):
                return request(
                    url + path,
                    {"Origin": url, "Cookie": cookie},
                    form,
                    context=tls,
                    source_address=(source, 0),
                )

            yield url, send
        finally:
            console.terminate()


def team_console_needs_the_nodes_trust(cluster, user):
    form = {"credential": cluster.call("CreateToken", "admin", caller="ann")["token"]}
    with team_console(cluster) as (_, send):
        assert "api.trusted-proxies" in send("/sign-in", form).text
    with team_console(cluster, "--no-proxy-protocol") as (_, send):
        assert send("/sign-in", form).status == 303
        junk = send("/sign-in", {"credential": "junk"}).text
        assert "neither a Twinkeep token" in junk and not re.search(r"127\.[\d.]+:\d", junk), junk
        statuses = [send("/sign-in", {"credential": ""}).status for _ in range(60)]
        assert statuses[0] == 401 and set(statuses) == {401, 429}


def crowd_does_not_lock_out_an_operator(cluster, user):
    def token(caller):
        return {"credential": cluster.call("CreateToken", "admin", caller=caller)["token"]}

    forms, admin = [token(f"crowd-{n}") for n in range(17)], token("admin")
    with team_console(cluster, "--no-proxy-protocol") as (_, send):
        statuses = [send("/sign-in", forms[n // 8], source=f"127.9.8.{n + 1}").status for n in range(129)]
        assert statuses == [303] * 128 + [503]
        assert send("/sign-in", admin).status == 303


def team_members_act_as_themselves(cluster, user):
    for node in cluster.nodes():
        config = cluster.home / node["name"] / "twinkeepd.toml"
        config.write_text(
            config.read_text().replace("[api]\n", '[api]\ntrusted-proxies = ["127.0.0.1/32"]\n')
        )
    for zone in "ab":
        cluster.cli("dev", "kill-zone", zone)
        cluster.cli("dev", "start-zone", zone)
    cluster.cli("--as", "admin", "access", "grant", "ann", "--role", "KEY_USER", "--cluster-wide")
    token, key = cluster.call("CreateToken", "admin", caller="ann"), "?key=alias/orders"

    with team_console(cluster) as (url, send):
        ann = User(user.context.browser, ignore_https_errors=True)
        ann.page.goto(url)
        ann.inspect("sign-in-team")
        ann.fill({"Token": "tkt_wrong"})
        ann.press("Sign in")
        expect(ann.main.get_by_role("alert")).to_be_visible()
        for length, words in (16384, "neither a Twinkeep token"), (16385, "limit of 16 KiB"):
            ann.fill({"Token": "x" * length})
            ann.press("Sign in")
            ann.sees(words)
        ann.fill({"Token": token["token"]})
        ann.press("Sign in")
        ann.arrive()
        ann.sees("Keys that you can use")
        assert ann.context.cookies()[0]["secure"]
        ann.page.goto(url + "/ui/west/access/me")
        assert ann.page.url == ann.base

        # The console's own context could rotate this key.
        ann.open("keys/view" + key)
        ann.follow("Rotate")
        ann.sees("Needs the permission ROTATE_KEY, which comes with the role KEY_ADMIN")
        ann.inspect("key-without-permission")
        ann.open("keys/rotate" + key)
        ann.send("Rotate key")
        ann.sees("ROTATE_KEY is missing")
        ann.open("keys/encrypt" + key)
        ann.send("Encrypt", {"Plaintext": "hello"})
        ann.sees("Ciphertext in Base64")

        cookie = send("/sign-in", {"credential": token["token"]}).headers["set-cookie"].split(";")[0]
        csrf = re.search(r'name="csrf" value="(\w+)"', send("/ui/dev/", cookie=cookie).text)[1]
        outside = send("/ui/dev/keys/encrypt" + key, {"csrf": csrf, "plaintext": "x"}, cookie)
        assert outside.status == 403 and "127.9.9.9 is in no VPC" in outside.text
        assert send("/ui/dev/", cookie=cookie, source="127.9.9.8").status == 303

        def audited():
            records = cluster.audit("--caller", "ann", "--operation", "Encrypt")
            return {(one["source"].split(":")[0], one["outcome"]) for one in records}

        eventually(lambda: audited() >= {("127.0.0.1", "OK"), ("127.9.9.9", "PERMISSION_DENIED")})
        cluster.call("RevokeToken", "admin", tokenId=token["credential"]["id"])
        ann.open("keys")
        ann.sees("Sign in to Twinkeep")
