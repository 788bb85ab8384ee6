"""The overview, and the frame around every page."""

import re

from playwright.sync_api import expect

READY = "Ready to survive the loss of a zone"
EFFECTS = re.compile("Nodes are unreachable|One more failure|only one zone")


def frame_has_regions_themes_and_keyboard_use(cluster, user):
    page = user.page
    cluster.call("SetRegion", "admin", region="cn-hangzhou")
    user.open("instances")
    page.get_by_text("Region cn-hangzhou · Context dev").click()
    user.follow("west", page)
    expect(page.locator(".caller")).to_have_text("admin")

    user.open("instances")
    for key in "Tab", "Enter", "Tab", "Enter":
        page.keyboard.press(key)
    expect(page.locator("h1")).to_have_text("Create instance")

    page.get_by_role("button", name="theme").click()
    pages = {
        "overview": "",
        "instance": "instances/view?instance=payments",
        "form": "keys/delete?key=alias/orders",
    }
    for name, path in pages.items():
        user.open(path)
        expect(page.locator("body")).to_have_css("background-color", "rgb(14, 19, 28)")
        user.inspect(f"dark-{name}")
        page.set_viewport_size({"width": 360, "height": 740})
        user.inspect(f"narrow-{name}")
        page.set_viewport_size({"width": 1440, "height": 900})
    page.get_by_role("button", name="theme").click()


def missing_backup_comes_first(cluster, user):
    user.open("")
    first = user.main.locator("section").first
    user.sees("No backups are scheduled", first)
    assert not re.search(r"`|\.md|voter|kst-", user.main.text_content())
    user.follow("Set up backups", first)


def chosen_instance_is_remembered(cluster, user):
    for name in "hardware", "key-manager":
        user.open(f"instances/view?instance={name}")
        for section in "keys", "secrets":
            user.open(section)
            expect(user.field("Instance").locator(":checked")).to_have_text(name)


def zone_loss_is_shown_and_survived(cluster, user):
    user.open("")
    user.sees(READY)
    expect(user.card("Latency").locator("path.series1")).to_have_attribute("d", re.compile(r"^M\d"))
    user.inspect("overview")
    user.sees("in zone", user.fact("Leader"))
    lost = "a" if user.fact("Leader").inner_text().endswith("a") else "b"
    user.page.evaluate("() => { window.sameDocument = true; }")
    cluster.cli("dev", "kill-zone", lost)
    user.sees(f"Zone {lost} is not serving")
    user.sees("Degraded", user.fact("Replication"))
    user.sees("3 of 5", user.fact("Nodes up"))
    user.sees("unreachable", user.card("Needs action"))
    expect(user.card("Needs action").locator("h3").filter(has_text=EFFECTS)).to_have_count(0)
    assert not re.search(r"\dT\d\d:", user.main.inner_text())
    assert user.page.evaluate("() => window.sameDocument")
    user.inspect("overview-zone-lost")

    user.open("keys/rotate?key=alias/orders")
    user.submit("Rotate key")
    user.sees("Primary", user.row("Version 3"))
    user.open("secrets?instance=payments")
    user.follow("=db/../password+1")
    user.press("Reveal value")
    user.sees("hunter2")
    user.open("instances/view?instance=payments")
    user.sees("Sealed or unreachable: 2 of 4 nodes")
    user.sees("0 of 2", user.card("Network"))
    user.open("audit")
    user.sees("Records may be missing")
    assert user.download("Export CSV")[0] == "audit-incomplete.csv"

    user.open("")
    cluster.cli("dev", "kill-zone", "w")
    user.sees("Writes are unavailable")
    cluster.cli("dev", "up")
    user.sees(READY)


def denied_diagnosis_is_not_shown_as_an_outage(cluster, user):
    deny = '{"Statement": [{"Effect": "Deny", "Action": "kms:Diagnose", "Resource": "*"}]}'
    target = {"caller": "console", "name": "blind"}
    cluster.call("PutPolicy", "admin", target=target, document=deny)
    user.open("")
    user.sees("denies kms:Diagnose")
    cluster.call("DeletePolicy", "admin", target=target)
