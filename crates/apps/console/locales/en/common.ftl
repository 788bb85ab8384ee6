## Sections

overview = Overview
instances = Instances
keys = Keys
secrets = Secrets
access = Access
networks = Networks
audit = Audit
operations = Operations

## Words of many pages

actions = Actions
caller = Caller
cancel = Cancel
created = Created
delete = Delete
description = Description
details = Details
disable = Disable
edit = Edit
enable = Enable
endpoint = Endpoint
expires = Expires
instance = Instance
key = Key
name = Name
node = Node
none = None
off = Off
on = On
search = Search
secret = Secret
status = Status
tags = Tags
type = Type
unknown = Unknown
zone = Zone
count-of = { $count } of { $total }
days =
    { $count } { $count ->
        [one] day
       *[other] days
    }
hours =
    { $count } { $count ->
        [one] hour
       *[other] hours
    }
minutes =
    { $count } { $count ->
        [one] minute
       *[other] minutes
    }
seconds =
    { $count } { $count ->
        [one] second
       *[other] seconds
    }

## Frame

frame-skip = Skip to content
frame-region = Region
frame-context = Context
frame-sections = Sections
frame-theme = Switch between light and dark theme
frame-sign-out = Sign out
frame-translation = This translation is model-written. Messages from nodes are in English.

## Script

script-copied = Copied
script-concealed = The value is hidden again.
script-file-size = Choose a file of 1 byte to 64 KiB.
script-unconfirmed = The console did not respond. Check whether the change was applied before you try again.
script-offline = The console is not responding.
script-stale = This page is out of date.

## Blocks

copy = Copy
meter-no-limit = no limit
revealed-text = Text
revealed-base64 = Base64, because the value has binary data or control characters
chart-no-calls = no calls
chart-start = 10 min ago
chart-middle = 5 min ago
chart-now = now

## Forms

form-tags-hint = One key=value on each line, at most 20, or 50 on a key.
form-confirm = Confirm
form-confirm-hint = Type `{ $name }` to continue.
form-mismatch = The name does not match.
form-required = { $label } is required.
form-positive = Enter a number above 0.
form-number = Enter a whole number in digits, at most 2147483647.
form-date = Enter a date after 1970, such as 2030-01-31.
form-base64 = This is not Base64. Paste the whole value.
form-too-many = The request has more than { $count } fields.
form-repeated = The field { $name } has several values. Send it once.

## Errors and notices

problem-credential = Credential not accepted
problem-denied = Not allowed
problem-not-found = Not found
problem-unavailable = Cluster unavailable
problem-failed = Request failed
problem-no-such = There is no such { $what }.
problem-expired = The instance has expired, and keeps its keys. An admin can renew it on its page.
problem-not-enabled = The instance is not enabled. An admin can enable it on its page.
problem-disconnected = The instance is not connected to its HSM or key manager. An admin can connect it on its page.
problem-pending-release = The instance is pending deletion. An admin can cancel that on its page.
problem-open-instance = Open instance
problem-no-page = There is no such page.
problem-maybe-applied = { $error }. The change may have been applied: check before you try again
needs-policy = Needs the permission { $permission }, which comes with a policy such as secret-admin.
needs-cluster-role = Needs the permission { $permission }, which comes with the role { $roles } on the whole cluster.
needs-role = Needs the permission { $permission }, which comes with the role { $roles }.
needs-or = or
pending-nodes = Not every node has confirmed it.
pending-zone = Zone { $zone } may use the earlier state until { $time }.
pending-one-zone = Zone { $zone } is unreachable. Until it has caught up, changes are not stored in both zones.
stored-in-one-zone = So far, only one zone has this change.

## Choosing an instance

directory-empty = No instances yet
directory-empty-next = Keys and secrets belong to an instance.
directory-cluster = Whole cluster
directory-instance = Instance { $name }

## Lists

list-all-instances = All instances
list-newest = Newest first
list-oldest = Oldest first
list-name = Name, A to Z
list-name-descending = Name, Z to A
list-order = Sort by
list-total = Showing { $count } of { $total }
list-shown = { $count } on this page
list-unfinished = No match yet
list-unfinished-next = Go to the next page to continue the search.
list-no-match = No matches
list-no-match-next = Change the search, or choose another instance.
list-skipped = Not searched, because access was denied or the instance is gone: { $names }.
list-first = First page
list-previous = Previous page
list-next = Next page
list-select-all = Select all on this page
list-more-filters = More filters

## Top bar

frame-menu = Menu
help-title = Help
help-summary = These pages of the manual are built in, and match this release.
search-everything = Search everything
search-title = Search: { $text }
search-summary = The instances, keys, secrets and callers that you may list. A secret matches by the start of its name.
search-request = Look for this request ID in the last 24 hours of the audit log.
search-too-long = Search for at most { $count } characters.
