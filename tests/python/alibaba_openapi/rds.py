"""Creates and rotates Rds secrets, and prints the new logins. slow_databases/ provides the database."""

import json
import os

from harness import APP, CA, cli, eventually, fails, filters, has
from openapi.models import Config
from sdk.client import Client
from sdk.models import GetSecretValueRequest

PASSWORD = "initial-password"


def config(subtype="DoubleUsers", connection="rm-test"):
    return {"SecretSubType": subtype, "DBInstanceId": connection, "CustomData": {"team": "订单"}}


def request(*names, password=PASSWORD, **changes):
    accounts = [{"AccountName": name, "AccountPassword": password} for name in names]
    return {
        "SecretName": names[0],
        "SecretType": "Rds",
        "VersionId": "first",
        "SecretData": json.dumps({"Accounts": accounts}),
        "ExtendedConfig": config(),
        "EnableAutomaticRotation": True,
        "RotationInterval": "7d",
    } | changes


def login(name, **params):
    data = json.loads(has(APP.GetSecretValue(SecretName=name, **params), SecretType="Rds")["SecretData"])
    return data["AccountName"], data["AccountPassword"]


def errors_name_the_cause():
    for code, cause, params in [
        ("InvalidParameter", "RotationInterval", request("blue", RotationInterval="5h")),
        ("InvalidParameter", "SecretData", request("blue", SecretData=PASSWORD)),
        ("InvalidParameter", "SecretData", request("blue", "green", ExtendedConfig=config("SingleUser"))),
        ("InvalidParameter", "ExtendedConfig", request("blue", ExtendedConfig=config("Three"))),
        ("Forbidden.ResourceNotFound", "rm-no", request("blue", ExtendedConfig=config(connection="rm-no"))),
        ("Forbidden.NoPermission", "keeper", request("keeper")),
        ("Rejected.StateModifiedFailed", "rejected the password", request("blue", password=PASSWORD * 2)),
    ]:
        message = fails(code, APP.CreateSecret, **params)["Message"]
        assert cause in message and PASSWORD not in message, message


def create_and_rotate(subtype, accounts, next_account):
    name = accounts[0]
    created = APP.CreateSecret(**request(*accounts, ExtendedConfig=config(subtype)))
    has(created, SecretType="Rds", AutomaticRotation="Enabled", RotationInterval="604800s")
    assert created["NextRotationDate"] and json.loads(created["ExtendedConfig"]) == config(subtype)
    assert login(name) == (name, PASSWORD)
    has(APP.RotateSecret(SecretName=name, VersionId="second"), VersionId="second", Arn=created["Arn"])
    account, password = eventually(lambda: login(name, VersionId="second", VersionStage="ACSCurrent"))
    assert account == next_account and password != PASSWORD
    APP.RotateSecret(SecretName=name, VersionId="second")
    assert login(name, VersionStage="ACSPrevious") == (name, PASSWORD)
    return account, password


def schedule_is_changed():
    APP.UpdateSecretRotationPolicy(SecretName="blue", EnableAutomaticRotation=False)
    has(APP.DescribeSecret(SecretName="blue"), AutomaticRotation="Disabled", RotationInterval=None)
    APP.UpdateSecretRotationPolicy(SecretName="blue", EnableAutomaticRotation=True, RotationInterval="6h")
    has(APP.DescribeSecret(SecretName="blue"), AutomaticRotation="Enabled", RotationInterval="21600s")
    has(APP.ListSecrets(Filters=filters(SecretType=["Rds"])), TotalCount=3)


def instance_api_returns_the_same_fields():
    client = Client(
        Config(
            protocol="https",
            endpoint=os.environ["KMS_ENDPOINT"],
            ca_file_path=CA,
            client_key_file=os.environ["KMS_CLIENT_KEY_FILE"],
            password=os.environ["KMS_CLIENT_KEY_PASSWORD"],
        )
    )
    actual = client.get_secret_value(GetSecretValueRequest(secret_name="blue", fetch_extended_config=True))
    expected = APP.GetSecretValue(SecretName="blue", FetchExtendedConfig=True)
    assert json.loads(expected["ExtendedConfig"]) == config() and expected["LastRotationDate"]
    del expected["RequestId"], expected["VersionStages"]
    has(actual.to_map(), **expected)


def members_survive_a_change_of_type():
    before = APP.GetSecretValue(SecretName="single")["SecretData"]
    account, password = login("single")
    assert json.loads(before) == {"AccountName": account, "AccountPassword": password}
    cli("secret set-rotation single --remove")
    eventually(lambda: has(APP.GetSecretValue(SecretName="single"), SecretType="Generic", SecretData=before))
    own = {"username": account, "password": password}
    APP.CreateSecret(SecretName="own", VersionId="1", SecretData=json.dumps(own))
    eventually(lambda: cli("secret set-rotation own --connection rm-test"))
    assert eventually(lambda: login("own")) == (account, password)
    has(json.loads(APP.GetSecretValue(SecretName="own")["SecretData"]), **own)


errors_name_the_cause()
logins = [
    create_and_rotate("SingleUser", ["single"], "single"),
    create_and_rotate("DoubleUsers", ["cloned"], "cloned_clone"),
    create_and_rotate("DoubleUsers", ["blue", "green"], "green"),
]
schedule_is_changed()
eventually(instance_api_returns_the_same_fields)
members_survive_a_change_of_type()
print(json.dumps(logins))
