"""Use the console in Chromium against a real cluster: python tests/python/console PATH_TO_TWINKEEP."""

import sys
import time

import guards
import instances
import overview
import resources
from rig import User, started

# Each step uses what earlier ones created.
STEPS = [
    guards.link_works_once,
    instances.networks_are_recorded,
    instances.software_instance_is_enabled_upgraded_and_renewed,
    instances.audit_is_delivered_to_a_new_bucket,
    instances.hardware_instance_is_enabled_disconnected_and_reconnected,
    instances.external_instance_is_enabled_by_hand_and_from_a_file,
    resources.key_is_rotated_tried_and_deleted,
    resources.keys_are_searched_and_paged,
    resources.transit_key_retires_a_version,
    resources.secret_is_hidden_until_revealed,
    resources.access_is_granted_checked_and_revoked,
    resources.actions_are_audited_and_exported,
    resources.access_point_gets_a_client_key,
    guards.foreign_requests_change_nothing,
    guards.team_console_needs_the_nodes_trust,
    overview.frame_has_regions_themes_and_keyboard_use,
    overview.denied_diagnosis_is_not_shown_as_an_outage,
    overview.zone_loss_is_shown_and_survived,
    guards.team_members_act_as_themselves,
]

with started(sys.argv[1]) as (cluster, browser):
    user = User(browser)
    for step in STEPS:
        began = time.monotonic()
        step(cluster, user)
        assert not user.errors, user.errors
        print(f"ok {step.__name__} ({time.monotonic() - began:.0f} s)", flush=True)
    print(f"axe-core checked {len(User.inspected)} pages")
