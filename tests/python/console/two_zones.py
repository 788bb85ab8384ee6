"""The whole life of each type of instance on a laptop's screen, in both languages.

The steps run on a healthy cluster, with a zone down, and under an approval rule.
"""

import contextlib
import datetime
import json
import re
import subprocess
from pathlib import Path

import approvals
from languages import untranslated
from playwright.sync_api import expect
from rig import User

LOCALES = Path(__file__).parents[3] / "crates/apps/console/locales"
# Returns the actions that the screen, a scrolling table or another element hides in part.
CUT_OFF = """() => [...document.querySelectorAll("main :is(.button, .switch)")].filter((action) => {
    if (!action.checkVisibility({ visibilityProperty: true })) return false;
    scrollBy(0, action.getBoundingClientRect().top - innerHeight / 2);
    const { left, right, top, bottom } = action.getBoundingClientRect();
    const shown = (x) => action.contains(document.elementFromPoint(x, (top + bottom) / 2));
    return !shown(left + 1) || !shown(right - 1);
}).map((action) => action.textContent)"""


class Laptop(User):
    """A user at 1280 px, who finds controls by the catalog's ids."""

    def __init__(self, user, language):
        super().__init__(user.context.browser, locale=language, storage_state=user.context.storage_state())
        self.page.set_viewport_size({"width": 1280, "height": 720})
        self.base, self.language = user.base, language
        catalog = "".join(file.read_text() for file in (LOCALES / language).glob("*.ftl"))
        self.messages = dict(re.findall(r"^([\w-]+) = (.*)$", catalog, re.MULTILINE))

    def t(self, message, **values):
        return re.sub(r"\{ \$(\w+) \}", lambda name: values[name[1]], self.messages[message]).replace("`", "")

    def inspect(self, name):
        assert not (hidden := self.page.evaluate(CUT_OFF)), f"{name}: cut off: {hidden}"
        assert self.language == "en" or not untranslated(self.page), untranslated(self.page)
        super().inspect(f"1280-{self.language}-{name}")

    def instance_row(self, name):
        return self.main.get_by_role("row").filter(has=self.page.get_by_role("link", name=name, exact=True))


def laptops(user):
    for language in "en", "zh-CN":
        laptop = Laptop(user, language)
        yield laptop
        assert not laptop.errors, laptop.errors
        laptop.context.close()


def stored(cluster, name):
    """Return an instance as the last data node has it, which is in zone b."""
    with contextlib.closing(cluster.connect(-1, "admin")) as connection:
        body = json.dumps({"instanceId": name})
        connection.request("POST", "/v1/DescribeInstance", body, {"Content-Type": "application/json"})
        return json.load(connection.getresponse())


def hsm_login(cluster, user):
    return {
        user.t("hsm-password"): (cluster.home / "hsm/password").read_text(),
        user.t("hsm-domain-file"): (cluster.home / "hsm/security-domain.pem").read_bytes(),
    }


def hsm_endpoints(user, lost=None):
    chosen = {user.t("hsm-endpoint-choice", zone=z, name=f"hsm-{z}"): True for z in "ab" if z != lost}
    return chosen | ({user.t("hsm-typed", zone=lost): f"hsm-{lost}"} if lost else {})


def proxy_login(cluster, user, proxy):
    return {
        user.t("xks-domain"): cluster.nodes()[-1]["https-address"],
        user.t("xks-path"): proxy["path"],
        user.t("xks-key-id"): proxy["accessKeyId"],
        user.t("xks-key-secret"): (cluster.home / "callers/xks.secret").read_text(),
        user.t("xks-timeout-ms"): "10000",
        user.t("xks-ca"): proxy["caCertificatePem"].encode(),
    }


class Run:
    """One user's pass through every step, under one condition."""

    def __init__(self, cluster, user, proxy, condition):
        self.cluster, self.user, self.proxy, self.condition = cluster, user, proxy, condition
        self.lost = "a" if condition == "down" else None

    def submit(self, button, values=None, approvals_needed=1):
        """Submit a form, and again after each approval."""
        user, button = self.user, self.user.t(button)
        for _ in range(approvals_needed if self.condition == "gated" else 0):
            user.send(button, values)
            request = approvals.REQUEST.search(user.main.inner_text())
            assert request, user.main.inner_text()
            user.inspect("approval-needed")
            approvals.approve(self.cluster, request[0])
        user.submit(button, values)
        warning = user.t("pending-one-zone", zone="a")
        notice = user.page.locator("#notice").inner_text()
        assert (warning in notice) == bool(self.lost), notice
        user.inspect("submitted")

    def status(self, state):
        expect(self.user.fact(self.user.t("status"))).to_have_text(self.user.t(f"INSTANCE_STATE_{state}"))

    def click(self, name, action):
        self.user.open("instances")
        self.user.inspect("instances")
        self.user.follow(self.user.t(action), self.user.instance_row(name))

    def enable(self, kind, values, approvals_needed=1):
        user, t = self.user, self.user.t
        name = f"{kind}-{self.condition}-{user.language.lower()}"
        user.open("instances")
        user.follow(t(f"instances-{kind}"))
        user.follow(t("instances-create"))
        self.submit("instances-create", {t("name"): name})
        expect(user.page.locator("h1")).to_have_text(t("instances-enable"))
        self.click(name, "enable")
        fields = (
            "networks-vpc",
            "networks-zone1",
            "instances-vswitch1",
            "networks-zone2",
            "instances-vswitch2",
        )
        filled = [user.field(t(field)).input_value() for field in fields]
        assert filled == ["vpc-dev", "a", "vsw-a", "b", "vsw-b"], filled
        self.submit("instances-enable", values, approvals_needed)
        self.status("ENABLED")
        assert [zone["vswitch"] for zone in stored(self.cluster, name)["zones"]] == ["vsw-a", "vsw-b"]
        return name

    def reconnect(self, name, values):
        user, t = self.user, self.user.t
        user.follow(t("instances-disconnect"))
        self.submit("instances-disconnect", {t("form-confirm"): name})
        self.status("DISABLED")
        user.follow(t("instances-reconnect"))
        self.submit("instances-connect", values)
        self.status("ENABLED")
        assert stored(self.cluster, name)["health"]["healthyNodes"] > 0

    def software(self):
        user, t, year = self.user, self.user.t, datetime.date.today().year + 2
        name = self.enable("software", {})
        self.click(name, "instances-renew")
        user.sees(t("instances-renew-needless"))
        user.follow(t("instances-upgrade"))
        terms = {t("keys"): "2000", t("instances-end"): f"{year}-03-15"}
        user.send(t("instances-upgrade-title"), terms)
        self.submit("instances-upgrade-title", {t("form-confirm"): name})
        self.click(name, "instances-renew")
        self.submit("instances-renew-title", {t("instances-months"): "3"})
        expect(user.fact(t("instances-end"))).to_have_text(f"{year}-06-15")
        assert stored(self.cluster, name)["instance"]["specification"] == {"keys": 2000}
        user.follow(t("audit-deliver-to-bucket"), role="switch")
        self.submit(
            "audit-enable-delivery", {t("audit-bucket-url"): f"file://{self.cluster.home}/buckets/{name}"}
        )
        expect(user.main.get_by_role("switch")).to_be_checked()

    def everything(self):
        self.software()
        login = hsm_login(self.cluster, self.user)
        self.reconnect(self.enable("hardware", hsm_endpoints(self.user, self.lost) | login), login)
        login = proxy_login(self.cluster, self.user, self.proxy)
        self.reconnect(self.enable("external", login, approvals_needed=2), login)


def dev_proxy(cluster):
    return cluster.call("DescribeExternal", instanceId="external")["proxy"]


@contextlib.contextmanager
def zone_down(cluster, user):
    cluster.cli("dev", "kill-zone", "a")
    try:
        user.open("")
        user.sees("Degraded", user.fact("Replication"))
        yield
    finally:
        cluster.cli("dev", "start-zone", "a")


@contextlib.contextmanager
def approval_rule(cluster):
    keys = {n: cluster.cli("approval", "key", "--out", cluster.folder / n) for n in approvals.APPROVERS}
    cluster.cli(
        "--as",
        "admin",
        "approval",
        "set-rule",
        "--cluster-wide",
        *(f"--approver={n}={k}" for n, k in keys.items()),
    )
    try:
        yield
    finally:
        delete = ["--as", "admin", "approval", "delete-rule", "--cluster-wide"]
        refused = subprocess.run([cluster.program, *delete], env=cluster.env, capture_output=True, text=True)
        approvals.approve(cluster, approvals.REQUEST.search(refused.stderr)[0])
        cluster.cli(*delete)


def healthy(cluster, user):
    for laptop in laptops(user):
        Run(cluster, laptop, dev_proxy(cluster), "up").everything()


def with_a_zone_down(cluster, user):
    proxy = dev_proxy(cluster)
    with zone_down(cluster, user):
        for laptop in laptops(user):
            Run(cluster, laptop, proxy, "down").everything()


def under_an_approval_rule(cluster, user):
    with approval_rule(cluster):
        for laptop in laptops(user):
            Run(cluster, laptop, dev_proxy(cluster), "gated").everything()


STEPS = [healthy, with_a_zone_down, under_an_approval_rule]
