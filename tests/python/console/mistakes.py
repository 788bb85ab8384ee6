"""What the console says and offers after a user's mistake, or while an instance does not serve.

No step depends on another.
"""

import datetime
import re
import subprocess
import time

from guards import team_console
from playwright.sync_api import expect
from rig import User
from two_zones import CUT_OFF, Laptop, dev_proxy, hsm_endpoints, hsm_login, proxy_login, stored, zone_down


def admin(cluster, *lines):
    for line in lines:
        cluster.cli("--as", "admin", *line.split())
    cluster.call("GetStatus")


def actions_fit_a_laptop(cluster, user):
    admin(cluster, "instance create customer-payments-europe --no-enable --expires 20d --qps 20000")
    laptop = Laptop(user, "en")
    for width in 1024, 1280, 1366:
        laptop.page.set_viewport_size({"width": width, "height": 720})
        for page in "instances", "instances?type=Software", "networks":
            laptop.open(page)
            for font in "Inter", "DejaVu Sans":
                laptop.page.evaluate("font => { document.body.style.fontFamily = font; }", font)
                assert not (hidden := laptop.page.evaluate(CUT_OFF)), (width, page, font, hidden)
    laptop.context.close()


def any_network_is_a_choice(cluster, user):
    user.open("instances/create")
    assert "Region local" not in user.page.locator(".top").inner_text()
    expect(user.field("Callers from any network")).not_to_be_checked()
    user.submit("Create instance", {"Name": "open", "Callers from any network": True})
    user.sees("Callers can use this instance from any address")
    user.sees(f"https://{cluster.nodes()[0]['https-address']}", user.card("Details"))


def taken_name_is_reported_without_an_id(cluster, user):
    user.open("instances/create")
    user.refused("Create instance", {"Name": "hardware"}, "Name", "named hardware already exists")
    assert "kst-" not in user.main.inner_text()


def instance_moves_to_another_vpc(cluster, user):
    admin(
        cluster,
        "network vpc create wrong --cidr 10.70.0.0/16",
        "network vswitch create wrong-a --vpc wrong --zone a --cidr 10.70.1.0/24",
        "network vswitch create wrong-b --vpc wrong --zone b --cidr 10.70.2.0/24",
        "instance create misplaced",
        "instance enable misplaced --vpc wrong --vswitch wrong-a --vswitch wrong-b",
    )
    user.open("instances/view?instance=misplaced")
    user.sees("load balancer", user.card("Network"))
    user.follow("Move")
    assert user.field("Second vSwitch").input_value() == "wrong-b"
    user.refused("Move instance", {"VPC": "vpc-dev"}, "Confirm", "required")
    assert stored(cluster, "misplaced")["instance"]["vpc"] == "wrong"
    user.submit("Move instance", {"Confirm": "misplaced"})
    assert cluster.call("DescribeInstance", instanceId="misplaced")["instance"]["associatedVpcs"] == [
        "vpc-dev"
    ]


def earlier_end_date_needs_confirmation(cluster, user):
    admin(cluster, "instance create ending --expires 400d")
    before = stored(cluster, "ending")["instance"]["expiresUnixMs"]
    soon, late = (str(datetime.date.today() + datetime.timedelta(days)) for days in (2, 800))
    user.open("instances/upgrade?instance=ending")
    user.main.get_by_label("End date").fill(soon)
    with user.page.expect_response(lambda response: response.request.method == "POST") as sent:
        user.main.locator("form button").click()
    assert sent.value.status == 422 and stored(cluster, "ending")["instance"]["expiresUnixMs"] == before
    user.sees(f"will stop serving earlier, on {soon}")
    user.submit("Upgrade instance", {"Confirm": "ending"})
    expect(user.fact("End date")).to_have_text(soon)
    user.follow("Upgrade")
    user.submit("Upgrade instance", {"End date": late})


def stopped_instance_links_to_its_remedy(cluster, user):
    cluster.call("CreateInstance", "admin", name="lapsed", type="INSTANCE_TYPE_SOFTWARE")
    cluster.call("UpgradeInstance", "admin", instanceId="lapsed", expiresUnixMs=int(time.time() + 5) * 1000)
    user.open("instances/view?instance=lapsed")
    expect(user.fact("Status")).to_have_text("Expired")
    expect(user.card("Network").locator(".badge")).to_have_text([re.compile("^0 of")] * 2)
    admin(cluster, "instance create unplugged --type EXTERNAL")
    for name, values, remedy in ("lapsed", {}, "Renew"), ("unplugged", {"External key ID": "k"}, "Connect"):
        user.open(f"keys/create?instance={name}")
        user.send("Create key", values)
        assert "twinkeep instance" not in user.main.inner_text()
        user.follow("Open instance")
        user.follow(remedy)


def wrong_security_domain_is_not_blamed_on_the_password(cluster, user):
    admin(cluster, "instance create other-domain --type HARDWARE --no-enable")
    user, label = Laptop(user, "en"), "Security domain certificate"
    user.open("instances/enable?instance=other-domain")
    wrong = {label: (cluster.home / "callers/endpoint-root.pem").read_bytes()}
    user.refused("Enable instance", hsm_endpoints(user) | hsm_login(cluster, user) | wrong, label, "another")
    assert not user.field("Password").get_attribute("aria-invalid")
    user.context.close()


def endpoint_service_is_not_blamed_on_the_vpc(cluster, user):
    admin(cluster, "instance create unaccepted --type EXTERNAL --no-enable")
    instance = stored(cluster, "unaccepted")["instance"]["instanceId"]
    endpoints = [{"zone": zone, "endpoint": "127.0.0.1:1"} for zone in "ab"]
    cluster.call(
        "CreateEndpointService", "admin", name="manual", endpoints=endpoints, allowedInstances=[instance]
    )
    user = Laptop(user, "en")
    user.open("instances/enable?instance=unaccepted")
    values = proxy_login(cluster, user, dev_proxy(cluster)) | {"Endpoint service": True}
    user.refused("Enable instance", values, "Service name", "accept connections automatically")
    user.context.close()


def fingerprint_is_pasted_from_openssl(cluster, user):
    admin(cluster, "instance create pinned --type EXTERNAL")
    root = cluster.home / "callers/endpoint-root.pem"
    line = subprocess.check_output(
        ["openssl", "x509", "-noout", "-fingerprint", "-sha256", "-in", root], text=True
    )
    user = Laptop(user, "en")
    user.open("instances/connect?instance=pinned")
    user.submit("Connect", proxy_login(cluster, user, dev_proxy(cluster)) | {"Fingerprints": line.strip()})
    user.context.close()


def typing_mistakes_are_explained_in_chinese(cluster, user):
    admin(cluster, "instance create typos --expires 90d", "instance create typos-xks --type EXTERNAL")
    user, english = Laptop(user, "zh-CN"), []
    t, proxy = user.t, proxy_login(cluster, user, dev_proxy(cluster))
    create, vpc, connect = "instances/create", "networks/vpc", "instances/connect?instance=typos-xks"
    for page, others, label, typed, part in [
        (create, {}, "name", "支付", "小写字母"),
        (create, {}, "name", "typos", "已存在"),
        (create, {"名称": "new"}, "instances-aws-region", "cn-hangzhou", "阿里云地域"),
        (create, {"名称": "new"}, "instances-qps", "0", "不小于 1"),
        (create, {"名称": "new"}, "instances-end", "2020-01-01", "晚于今天"),
        ("instances/upgrade?instance=typos", {}, "instances-renewal-months", "200", "1 至 120"),
        ("instances/renew?instance=typos", {}, "instances-months", "200", "1 至 120"),
        ("instances/edit?instance=typos", {}, "tags", "<a>=1", "标签键为"),
        ("audit/enable?instance=typos", {}, "audit-bucket-url", "trail", "格式为"),
        ("keys/create?instance=typos", {}, "keys-alias", "a b", "别名为"),
        (vpc, {"名称": "new"}, "networks-cidrs", "10.9.0.0/99", "CIDR 格式"),
        (vpc, {"名称": "new"}, "networks-cidrs", "10.9.0.1/16", "请改为 10.9.0.0/16"),
        (vpc, {"名称": "new"}, "networks-cidrs", "127.0.0.0/8", "重叠"),
        ("networks/vswitch", {"名称": "new"}, "networks-cidr", "192.0.2.0/24", "不在专有网络"),
        (connect, proxy, "xks-domain", "a b", "请输入主机名"),
        (connect, proxy, "xks-path", "/x", "结尾"),
        (connect, proxy, "xks-key-id", "x", "20 至 30"),
        (connect, proxy, "xks-key-secret", "x", "43 至 64"),
        (connect, proxy, "xks-fingerprints", "ab", "十六进制"),
    ]:
        user.open(page)
        user.send(user.main.locator("form button").inner_text(), others | {t(label): typed})
        error = user.page.locator(f"#e-{user.field(t(label)).get_attribute('id')[2:]}").text_content()
        if part not in error:
            english.append((label, typed, user.main.locator(".error, [role=alert]").all_inner_texts()))
    assert not english, english
    user.open(vpc)
    user.submit(t("networks-vpc-create"), {"名称": "commas", "网段": "10.91.0.0/16，10.92.0.0/16"})
    user.context.close()


def wizard_omits_the_key_for_secrets(cluster, user):
    admin(cluster, "instance create wizard")
    cluster.call("CreateSecret", instanceId="wizard", name="db", value="aGk=")
    assert len(cluster.call("ListKeys", instanceId="wizard")["keys"]) == 1
    user.open("instances/application?instance=wizard")
    assert "key-" not in user.field("Key").inner_text()


def key_user_gets_its_keys_and_a_search_field(cluster, user):
    admin(cluster, "instance create shop", "access grant clerk --role KEY_USER --instance shop")
    cluster.cli("key", "create", "--instance", "shop", "--alias", "alias/orders")
    admin(cluster, f"access create-token clerk --out {cluster.folder}/clerk.token")
    with team_console(cluster, "--no-proxy-protocol") as (url, _):
        clerk = User(user.context.browser, ignore_https_errors=True)
        clerk.page.goto(url)
        clerk.fill({"Token": (cluster.folder / "clerk.token").read_text().strip()})
        clerk.press("Sign in")
        clerk.arrive()
        clerk.sees("alias/orders", clerk.card("Keys that you can use"))
        clerk.open("keys")
        assert "kst-" not in clerk.main.inner_text() and not clerk.main.locator("select").count()
        clerk.fill({"ID or alias": "orders"})
        clerk.press("Search")
        clerk.sees("alias/orders")
        clerk.context.close()


def used_link_says_how_to_get_another(cluster, user):
    link, other = cluster.link(), User(user.context.browser)
    other.page.goto(link[:-4])
    other.sees("make console", other.main.get_by_role("alert"))
    other.context.close()


def zone_loss_is_shown_in_its_first_second(cluster, user):
    cluster.cli("dev", "kill-zone", "b")
    try:
        first = user.page.request.get(user.base).text()
    finally:
        cluster.cli("dev", "start-zone", "b")
    assert "Zone b is not serving" in first and "journalctl" not in first and "In sync" not in first
    user.open("")
    user.sees("Ready to survive")


def new_key_warns_of_a_lost_zone(cluster, user):
    with zone_down(cluster, user):
        user.open("keys/create?instance=key-manager")
        user.submit("Create key")
        user.sees("Zone a is unreachable", user.page.locator("#notice .warn"))


STEPS = [
    actions_fit_a_laptop,
    any_network_is_a_choice,
    taken_name_is_reported_without_an_id,
    instance_moves_to_another_vpc,
    earlier_end_date_needs_confirmation,
    stopped_instance_links_to_its_remedy,
    wrong_security_domain_is_not_blamed_on_the_password,
    endpoint_service_is_not_blamed_on_the_vpc,
    fingerprint_is_pasted_from_openssl,
    typing_mistakes_are_explained_in_chinese,
    wizard_omits_the_key_for_secrets,
    key_user_gets_its_keys_and_a_search_field,
    used_link_says_how_to_get_another,
    zone_loss_is_shown_in_its_first_second,
    new_key_warns_of_a_lost_zone,
]
