"""Checks the reference evaluator against outcomes that AWS's guides state. Run this file directly."""

import unittest
from dataclasses import replace
from typing import Any

import generate
from reference import Caller, Json, Key, Request, Verdict, evaluate, refusal

ALLOW, DENY, EITHER = Verdict.ALLOW, Verdict.DENY, Verdict.EITHER
PROD, STAGING = "111122223333", "444455556666"
KEY = Key(f"arn:aws:kms:us-east-1:{PROD}:key/1", generate.ALIASES)
ROOT = f"arn:aws:iam::{PROD}:root"
ROLE = Caller(PROD, "role", "billing-import", "/batch/", "job-1")
BOB = Caller(PROD, "user", "bob")
TENANT, KEYS = "kms:EncryptionContext:tenant", "kms:EncryptionContextKeys"


def statement(effect: str = "Allow", **elements: Any) -> Json:
    defaults = {"Principal": "*", "Action": "kms:*", "Resource": "*"}
    return {"Effect": effect} | {k: v for k, v in defaults.items() if "Not" + k not in elements} | elements


def policy(*statements: Json) -> Json:
    return {"Version": "2012-10-17", "Statement": list(statements)}


def verdict(*statements: Json, caller: Caller = ROLE, operation: str = "Decrypt") -> Verdict:
    return evaluate(policy(*statements), KEY, Request(caller, operation)).verdict


class Examples(unittest.TestCase):
    def test_principals(self) -> None:
        for arn, expected in [
            (ROLE.arn, ALLOW),
            (ROLE.identity, ALLOW),
            (replace(ROLE, session="job-2").identity, DENY),
            (replace(ROLE, account=STAGING).arn, DENY),
            (replace(ROLE, kind="user").arn, DENY),
            (ROOT, DENY),
        ]:
            self.assertEqual(verdict(statement(Principal={"AWS": arn})), expected, arn)
        self.assertEqual(verdict(statement(), statement("Deny", Principal={"AWS": PROD})), DENY)

    def test_another_account_needs_the_key_policy(self) -> None:
        caller = replace(ROLE, account=STAGING)
        own_account = statement(Condition={"StringEquals": {"kms:CallerAccount": PROD}})
        self.assertEqual(verdict(own_account), ALLOW)
        self.assertEqual(verdict(own_account, caller=caller), DENY)
        self.assertEqual(verdict(statement(), caller=caller), EITHER)

    def test_not_principal(self) -> None:
        for caller, listed, expected in [
            (BOB, [BOB.arn, ROOT], ALLOW),
            (BOB, [BOB.arn], EITHER),
            (ROLE, [BOB.arn, ROOT], DENY),
            (ROLE, [ROLE.identity, ROLE.arn, ROOT], ALLOW),
            (replace(ROLE, session="job-2"), [ROLE.identity, ROLE.arn, ROOT], DENY),
        ]:
            deny = statement("Deny", NotPrincipal={"AWS": listed})
            self.assertEqual(verdict(statement(), deny, caller=caller), expected, listed)

    def test_actions_and_resources(self) -> None:
        self.assertEqual(verdict(statement(Action="KMS:de*")), ALLOW)
        self.assertEqual(verdict(statement(NotAction="kms:De*")), DENY)
        self.assertEqual(verdict(statement(NotAction="kms:Encrypt")), ALLOW)
        self.assertEqual(verdict(statement(Action="kms:ReEncryptFrom"), operation="ReEncrypt"), DENY)
        self.assertEqual(
            verdict(statement(), statement("Deny", Action="kms:De*"), operation="ReEncrypt"), ALLOW
        )
        self.assertEqual(verdict({"Effect": "Allow", "Principal": "*", "Action": "kms:*"}), DENY)

    def test_conditions(self) -> None:
        rows: list[tuple[str, str, Any, dict[str, str], Verdict]] = [
            ("StringEquals", TENANT, "acme", {"Tenant": "acme", "other": "x"}, ALLOW),
            ("StringEquals", TENANT, "acme", {"tenant": "Acme"}, DENY),
            ("StringEquals", TENANT, "a*", {"tenant": "acme"}, DENY),
            ("StringEquals", TENANT, "acme", {"tenant": "acme", "Tenant": "x"}, EITHER),
            ("StringEquals", TENANT, "acme", {}, DENY),
            ("StringEquals", TENANT, "${aws:username}", {"tenant": "bob"}, ALLOW),
            ("StringEqualsIfExists", TENANT, "acme", {}, ALLOW),
            ("StringEqualsIgnoreCase", TENANT, "acme", {"tenant": "Acme"}, ALLOW),
            ("StringNotEquals", TENANT, ["acme", "globex"], {"tenant": "acme"}, DENY),
            ("StringNotLike", TENANT, "a*", {}, ALLOW),
            ("StringLike", TENANT, "a?m*", {"tenant": "acme"}, ALLOW),
            ("StringLike", TENANT, "a${*}", {"tenant": "acme"}, DENY),
            ("ForAllValues:StringEquals", KEYS, "tenant", {}, ALLOW),
            ("ForAllValues:StringEquals", KEYS, "tenant", {"tenant": "x", "other": "x"}, DENY),
            ("ForAnyValue:StringEquals", KEYS, "tenant", {"tenant": "x", "other": "x"}, ALLOW),
            ("ForAnyValue:StringEquals", KEYS, "tenant", {"Tenant": "x"}, DENY),
            ("ForAnyValue:StringNotEquals", KEYS, "tenant", {}, DENY),
            ("Null", KEYS, False, {}, DENY),
            ("Null", KEYS, False, {"tenant": "x"}, ALLOW),
            ("Bool", "aws:SecureTransport", "false", {}, DENY),
            ("StringEquals", "kms:RequestAlias", "alias/finance", {}, DENY),
            ("ForAnyValue:StringEquals", "kms:ResourceAliases", "alias/finance", {}, ALLOW),
            ("ForAllValues:StringLike", "kms:ResourceAliases", "alias/*test*", {}, DENY),
        ]
        for operator, name, values, context, expected in rows:
            document = policy(statement(Condition={operator: {name: values}}))
            actual = evaluate(document, KEY, Request(BOB, "Decrypt", context)).verdict
            self.assertEqual(actual, expected, (operator, name, values, context))

    def test_principal_arn_is_the_role_with_its_path(self) -> None:
        for pattern, expected in [
            (f"arn:aws:iam::{PROD}:role/billing-*", DENY),
            ("arn:aws:iam::*:role/*billing-*", ALLOW),
            (ROLE.identity, DENY),
            (ROOT, DENY),
        ]:
            deny = statement("Deny", Condition={"ArnNotEquals": {"aws:PrincipalArn": pattern}})
            self.assertEqual(verdict(statement(), deny), expected, pattern)

    def test_refusals(self) -> None:
        permissive = statement(Condition={"ForAllValues:StringEquals": {TENANT: "acme"}})
        self.assertEqual(refusal(policy(permissive)), "OverlyPermissiveCondition")
        self.assertIsNotNone(refusal(policy(statement(Principal={"AWS": ROLE.arn + "*"}))))
        self.assertIsNotNone(refusal(policy(statement(Condition={"NullIfExists": {KEYS: "true"}}))))
        self.assertIsNone(refusal(policy(statement(Condition={"ForAllValues:StringEquals": {KEYS: "a"}}))))

    def test_generator_is_repeatable_and_reaches_both_verdicts(self) -> None:
        named = generate.principals(1, PROD, STAGING)
        cases = [generate.case(1, number, KEY, named) for number in range(200)]
        self.assertEqual(cases[7], generate.case(1, 7, KEY, named))
        accepted = [case for case in cases if not refusal(case.policy)]
        verdicts = [evaluate(case.policy, KEY, r).verdict for case in accepted for r in case.requests]
        self.assertLess(len(accepted), len(cases))
        self.assertGreater(min(verdicts.count(ALLOW), verdicts.count(DENY)), len(verdicts) / 10)


if __name__ == "__main__":
    unittest.main()
