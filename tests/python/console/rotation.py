"""Database connections and rotation. slow_databases/ provides the database."""

import json
import os
import re
import signal

from rig import eventually

ACCOUNT = "<b>订单"


def prepare(cluster):
    allow = f'[outbound]\nallow = ["{os.environ["DB_ADDRESS"]}"]'
    for node in cluster.nodes():
        config = cluster.home / node["name"] / "twinkeepd.toml"
        config.write_text(config.read_text().replace("[outbound]", allow))
        os.kill(int(config.with_name("pid").read_text()), signal.SIGHUP)
    for name, account, password in [
        ("dba", "keeper", "keeper-password"),
        ("shop", ACCOUNT, "initial-password"),
    ]:
        value = cluster.folder / "value.json"
        value.write_text(json.dumps({"username": account, "password": password}))
        cluster.cli("secret", "create", name, "--file", value)


def create_connection(user):
    user.open("secrets")
    user.follow("Database connections")
    user.follow("Create connection")
    user.refused("Test and save", {"Name": "orders", "Address": "no port"}, "Address", "PORT|port")
    user.send("Test and save", {"Address": os.environ["DB_ADDRESS"], "Administrator secret": "dba"})
    user.sees("unknown CA")
    user.submit("Test and save", {"CA certificates": os.environ["DB_CA"]})
    user.follow("Edit")
    user.submit("Test and save", {"Accounts": f"{ACCOUNT}\n\n {ACCOUNT}_clone \n"})
    user.sees(f"{ACCOUNT}_clone")
    user.inspect("secrets-database")


def password_is_rotated(cluster, user):
    prepare(cluster)
    create_connection(user)
    connection = user.page.url
    user.open("secrets")
    user.follow("shop")
    user.follow("Set up rotation")
    user.refused("Set up rotation", {"Database connection": "orders", "Interval": "30"}, "Interval", "unit")
    user.refused("Set up rotation", {"Interval": "400d"}, "Interval", "a duration from")
    user.submit("Set up rotation", {"Interval": "7d"})
    user.follow("Rotate now")
    user.submit("Rotate now")
    eventually(lambda: json.loads(cluster.cli("secret", "get", "shop"))["username"] == f"{ACCOUNT}_clone")
    user.follow("Edit rotation")
    user.submit("Save rotation", {"Interval": "36h"})
    user.sees("36 hours", user.fact("Interval"))
    user.follow("Rotate now")
    user.submit("Rotate now")
    user.sees(re.compile("Queued.*(must keep working until|catching up)"), user.card("Rotation"))
    user.inspect("secrets-rotating")
    assert "Delete version" not in user.main.get_by_role("row").filter(has_text="ACSCurrent").inner_text()
    user.follow("Remove rotation")
    user.submit("Remove rotation")
    user.page.goto(connection)
    user.follow("Delete")
    user.main.get_by_role("textbox").fill("orders")
    user.submit("Delete connection")
    user.sees("No connections yet")
