"""Login roles and secret ids."""

import re

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def application_signs_in_with_a_new_role(cluster, user):
    user.open("access/logins")
    user.follow("Create login role")
    user.refused("Create login role", {"Name": "<b>", "Caller": "shop"}, "Name", "letters")
    user.submit("Create login role", {"Name": "shop"})
    role, role_id = user.page.url, UUID.search(user.main.inner_text())[0]
    user.follow("Create secret ID")
    user.send("Create secret ID", {"Description": "<i>web"})
    user.sees(UUID)
    secret = cluster.folder / "secret-id"
    secret.write_text(UUID.search(user.main.inner_text())[0])
    assert "tks_" in str(cluster.cli("login", "--role-id", role_id, "--secret-id-file", secret, "-o", "-"))

    user.page.goto(role)
    user.sees("<i>web")
    user.inspect("access-login")
    accessor = re.search("sid-[0-9a-f]{32}", user.main.inner_text())[0]
    user.follow("Revoke secret ID")
    user.submit("Revoke secret ID", {"Confirm": accessor})
    user.sees("No secret IDs")
    user.follow("Delete")
    user.submit("Delete login role", {"Confirm": "shop"})
    user.sees("No login roles")

    user.follow("Create login role")
    values = {"Name": "job", "Caller": "job", "AWS AssumeRole": True, "Callers that can assume it": "ci"}
    user.submit("Create login role", values)
    user.sees(":role/job")
