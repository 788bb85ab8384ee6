"""How Vault and OpenBao rank path rules, and the cases in which Twinkeep is stricter than Vault 2.0.1."""

import re

# Capabilities by pattern. A `deny` has none.
Rules = dict[str, set[str]]


def is_exact(pattern: str) -> bool:
    return not pattern.endswith("*") and "+" not in pattern.split("/")


def rank(pattern: str) -> tuple[int, bool, int, int, str]:
    fixed = pattern.removesuffix("*")
    first = fixed.index("+") if "+" in fixed else len(fixed)
    return first, not pattern.endswith("*"), -fixed.split("/").count("+"), len(fixed), fixed


def wildcards(rules: Rules, path: str) -> list[str]:
    """Returns the patterns with wildcards that match a path, the most specific one first."""

    def matches(pattern: str) -> bool:
        segments = ("[^/]*" if one == "+" else re.escape(one) for one in pattern.removesuffix("*").split("/"))
        return bool(re.fullmatch("/".join(segments) + ".*" * pattern.endswith("*"), path))

    return sorted((one for one in rules if not is_exact(one) and matches(one)), key=rank, reverse=True)


def deciding(rules: Rules, path: str) -> str | None:
    return path if path in rules else next(iter(wildcards(rules, path)), None)


def lists_today(rules: Rules, folder: str) -> tuple[bool, bool]:
    """Tells whether Vault 2.0.3 and OpenBao 2.6.0 allow listing a folder, given without its final `/`."""
    for path in [folder + "/", folder]:
        if path in rules:
            return "list" in rules[path], "list" in rules[path]
    matching = [wildcards(rules, path) for path in [folder + "/", folder]]
    in_openbao = next(("list" in rules[found[0]] for found in matching if found), False)
    # Of the patterns without `+`, Vault considers only the longest for each spelling.
    candidates = [one for found in matching for one in found if "+" in one]
    candidates += [one for found in matching for one in [other for other in found if "+" not in other][:1]]
    decisive = [one for one in candidates if "list" in rules[one] or not rules[one]]
    return bool(decisive and rules[max(decisive, key=rank)]), in_openbao


def is_list_that_a_fix_denies(rules: Rules, method: str, path: str) -> bool:
    return method == "LIST" and not all(lists_today(rules, path.rstrip("/")))


def is_hash_of_a_restricted_key(rules: Rules, method: str, path: str) -> bool:
    found = re.fullmatch("(.*/(?:sign|verify|hmac)/[^/]+)/sha[^/]*", path)
    plain, own = found and deciding(rules, found[1]), deciding(rules, path)
    return bool(
        method == "POST" and plain and own and "update" not in rules[plain] and rank(plain) > rank(own)
    )


def is_path_with_final_slash(_rules: Rules, method: str, path: str) -> bool:
    return method != "LIST" and path.endswith("/")


# Every case in which Vault 2.0.1 serves a request, and a translation without losses does not.
STRICTER = {
    "a list that Vault 2.0.3 or OpenBao 2.6.0 denies": is_list_that_a_fix_denies,
    "a hash suffix on a key whose plain path has a more specific restriction": is_hash_of_a_restricted_key,
    "a final slash outside a list": is_path_with_final_slash,
}
