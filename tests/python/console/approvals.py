"""Changes under an approval rule."""

import re
import subprocess

from languages import in_chinese, untranslated

REQUEST = re.compile("apr-[0-9a-f]{32}")
APPROVERS = ["ann", "bob"]


def approve(cluster, request):
    for name in APPROVERS:
        cluster.cli("approval", "approve", request, "--key", cluster.folder / name, "--name", name, "--yes")


def change_waits_for_its_approvers(cluster, user):
    keys = {name: cluster.cli("approval", "key", "--out", cluster.folder / name) for name in APPROVERS}
    cluster.cli(
        "--as",
        "admin",
        "approval",
        "set-rule",
        "--cluster-wide",
        *(f"--approver={n}={k}" for n, k in keys.items()),
    )
    chinese = in_chinese(user)

    def inspect(name):
        user.inspect(name)
        chinese.page.goto(user.page.url)
        chinese.inspect(f"zh-{name}")
        assert not untranslated(chinese.page), untranslated(chinese.page)

    def ask():
        user.open("access/create-credential")
        user.send("Create credential", {"Caller": "shop", "Description": "<i>web"})
        user.sees("needs approval")
        return REQUEST.search(user.main.inner_text())[0]

    ask()
    user.follow("Approvals")
    user.sees("bob", user.card("Rules"))
    inspect("access-approvals")
    user.follow("CreateToken")
    user.sees("description: <i>web")
    user.sees("act as the named caller")
    user.sees("can act as shop")
    user.follow("Add reason")
    inspect("access-approval-reason")
    user.send("Add reason", {"Reason": "<b>ticket 7"})
    user.sees("<b>ticket 7")
    inspect("access-approval")
    user.follow("Reject request")
    inspect("access-reject")
    user.submit("Reject request")
    user.sees("No pending requests")
    chinese.context.close()

    approve(cluster, ask())
    user.send("Create credential")
    user.sees("Credential created")

    delete = ["--as", "admin", "approval", "delete-rule", "--cluster-wide"]
    refused = subprocess.run(
        [cluster.program, *delete], env=cluster.env, capture_output=True, text=True, check=False
    )
    approve(cluster, REQUEST.search(refused.stderr)[0])
    cluster.cli(*delete)
