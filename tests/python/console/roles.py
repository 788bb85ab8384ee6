"""Each role's home page, and every link and button that it can reach from there."""

import re
from urllib.parse import parse_qsl, urlsplit

from guards import team_console
from playwright.sync_api import expect
from rig import User

# Each caller's access, and a text of its home page.
CALLERS = {
    "nobody": (None, "no role or policy"),
    "holder": ("grant {} --role UNSEALER --cluster-wide", "No share is needed now"),
    "operator": ("grant {} --role OPERATOR --cluster-wide", "If this is lost now"),
    "auditor": ("grant {} --role AUDITOR --cluster-wide", "If this is lost now"),
    "user": ("grant {} --role KEY_USER --instance shop", "alias/orders"),
    "owner": ("grant {} --role KEY_ADMIN --key shop/alias/orders", "alias/orders"),
    "developer": ("grant {} --role KEY_ADMIN --instance shop", "alias/orders"),
    "tenant": ("grant {} --role ADMIN --instance shop", "alias/orders"),
    "deputy": ("grant {} --role ADMIN --cluster-wide", "If this is lost now"),
    "keeper": ("put-policy --caller {} --template secret-admin --instance shop", "db/password"),
}
VISIT = """async ([link, body]) => {
    const response = await fetch(link, body ? { method: "POST", body: new URLSearchParams(body) } : {});
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const all = (selector) => [...page.querySelectorAll(selector)];
    const resolve = (href) => new URL(href, document.baseURI).href;
    return {
        status: response.status,
        text: page.querySelector("main")?.textContent ?? "",
        hasRemedy: all(".remedy a").length > 0,
        bareNotes: all(".note:not(.remedy), .error").map((note) => note.textContent),
        links: all("a[href], [data-href]").map((a) => resolve(a.dataset.href ?? a.getAttribute("href"))),
        forms: all("main [method=post]").map((form) => [
            resolve(form.getAttribute("action") ?? link),
            [...new FormData(form)],
        ]),
    };
}"""


def signed_in(cluster, user, url, name):
    member = User(user.context.browser, ignore_https_errors=True)
    member.page.goto(url)
    member.fill({"Token": (cluster.folder / f"{name}.token").read_text().strip()})
    member.press("Sign in")
    member.arrive()
    return member


def is_dead_end(link, form, page):
    if "/access/get?" in link:
        return not re.search("Grant me|twinkeep access ", page["text"])
    if any(re.search("permission [A-Z]", note) for note in page["bareNotes"]):
        return True
    # A form that was offered may lack input, but must not be refused.
    if form:
        return page["status"] not in (200, 422)
    return page["status"] != 200 and not (page["status"] == 403 and page["hasRemedy"])


def dead_ends(member):
    """Follow one link of each kind, and send each form as it opens. Destructive ones need a typed name."""
    queue, seen = [(member.base + start, None) for start in ("", "search?q=orders")], set()
    for link, form in queue:
        parts = urlsplit(link)
        fields = [one if one[0] in ("kind", "permission") else one[0] for one in parse_qsl(parts.query)]
        kind = (parts.path, bool(form), *fields)
        # Taking access would change the role under test.
        if kind in seen or (form and "/access/get?" in link):
            continue
        seen.add(kind)
        page = member.page.evaluate(VISIT, [link, form])
        if is_dead_end(link, form, page):
            yield f"{'POST ' if form else ''}{link}: {page['status']} {' '.join(page['text'].split()):.300}"
        if not form:
            queue += [(found, None) for found in page["links"] if found.startswith(member.base)]
            queue += page["forms"]
    assert len(seen) > 20
    print(f"followed {len(seen)} links and buttons", flush=True)


def no_role_meets_a_dead_end(cluster, user):
    found = []
    with team_console(cluster, "--no-proxy-protocol") as (url, _):
        for name, (access, home) in CALLERS.items():
            cluster.cli("access", "create-token", name, "-o", cluster.folder / f"{name}.token")
            if access:
                cluster.cli("access", *access.format(name).split())
            member = signed_in(cluster, user, url, name)
            member.sees(home)
            member.inspect(f"home-{name}")
            found += [f"{name}: {end}" for end in dead_ends(member)]
            member.context.close()
    assert not found, "\n".join(found)


def shown_commands_give_the_access(cluster, user):
    with team_console(cluster, "--no-proxy-protocol") as (url, _):
        member = signed_in(cluster, user, url, "user")
        for path, action, values in [
            ("keys", "Create key", {}),
            ("secrets", "Create secret", {"Name": "mine", "Value": "text"}),
        ]:
            member.open(path)
            member.follow(action)
            member.inspect("ask-for-access")
            member.follow("Try again")
            member.sees("not have this access yet")
            cluster.shell(member.main.locator("pre").inner_text())
            member.follow("Try again")
            member.submit(action, values)
        member.context.close()


def share_holder_lands_on_the_unseal_form(cluster, user):
    shares = [file.read_text() for file in cluster.folder.glob("prod/shares/share-*.txt")]
    cluster.cli("seal", "--all", "--yes")
    with team_console(cluster, "--no-proxy-protocol") as (url, _):
        holder, developer = (signed_in(cluster, user, url, name) for name in ("holder", "developer"))
        developer.sees("Ask the share holders")
        holder.sees("0 of 3 shares", holder.row("Node a1"))
        holder.inspect("home-sealed")
        label = "Share or passphrase"
        holder.fill({"Paste text": True, label: "no share"})

        user.open("")
        user.send("Unseal", {"Share file": shares[0].encode()})
        holder.sees("1 of 3 shares")
        expect(holder.field(label)).to_have_value("no share")
        holder.refused("Unseal", {}, label, "This is not a share")
        for share, state in (shares[1], "2 of 3 shares"), (shares[2], "Unsealed"):
            holder.send("Unseal", {label: share})
            holder.sees(state)
        developer.sees("alias/orders")
