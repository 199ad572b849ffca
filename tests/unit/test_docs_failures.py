"""Each failure in docs/reference/failures.md has tests that cause it."""

from __future__ import annotations

import re
from pathlib import Path

TESTS = Path(__file__).parents[1]
PAGE = TESTS.parent / "docs" / "reference" / "failures.md"
FAULTS = {
    "a replica crashes or hangs": [
        "scenarios/test_app_recovery::test_a_killed_replica_fails_no_request",
        "scenarios/test_app_outages::test_a_killed_replica_is_told",
    ],
    "the HTTP port does not respond": [
        "unit/app/monitoring/alerts/test_outages::test_a_front_door_that_has_closed_is_an_outage"
    ],
    "replicas are overloaded": [
        "unit/serving/test_admission::test_under_pressure_the_least_important_goes_first"
    ],
    "a model raises errors": [
        "integration/test_serving_degradation::test_predictions_come_whatever_fails",
        "unit/app/monitoring/alerts/test_alert_causes::test_what_is_wrong_is_found_in_the_state",
        "scenarios/test_own_code::test_failing_code_harms_no_other_model",
    ],
    "predictions are slow": [
        "unit/app/monitoring/alerts/test_alert_causes::test_what_is_wrong_is_found_in_the_state"
    ],
    "a new version does worse": [
        "scenarios/test_console::test_a_new_version_is_promoted_paused_and_taken_back",
        "unit/app/monitoring/alerts/test_alert_causes::test_what_is_wrong_is_found_in_the_state",
    ],
    "a new version's files are damaged": [
        "scenarios/test_app_versions::test_a_damaged_package_is_refused"
    ],
    "a deployment serves nothing": [
        "unit/app/monitoring/alerts/test_alert_causes::test_a_refused_first_version_alerts_until_one_is_served"
    ],
    "validating or loading a version times out": [
        "unit/app/monitoring/alerts/test_alert_causes::test_a_validation_timeout_is_retried_with_backoff",
        "unit/app/monitoring/alerts/test_alert_causes::test_a_load_timeout_is_retried_under_one_alert",
    ],
    "a training's validation times out": [
        "unit/training/test_timeouts::test_a_training_retries_a_validation_that_times_out"
    ],
    "the online store does not respond": [
        "integration/test_serving_degradation::test_predictions_come_whatever_fails",
        "scenarios/test_app_caches::test_a_silent_store_is_told",
    ],
    "the online store loses data": [
        "scenarios/test_repair_on_platform::test_a_running_platform_loads_a_lost_store_again",
        "unit/app/test_data_rules::test_the_control_loop_reports_and_repairs_a_view_after_an_undo",
    ],
    "a Cassandra node crashes": [
        "integration/test_features_online_cassandra_cluster::test_a_killed_node_is_not_noticed_and_loses_nothing"
    ],
    "a cache crashes": [
        "integration/test_features_online_caches::test_a_killed_cache_actor_is_missed_by_nobody",
        "integration/test_features_online_caches::test_servers_fail_and_come_back",
    ],
    "a stream worker crashes or hangs": [
        "scenarios/test_app_recovery::test_a_killed_stream_worker_counts_every_event_once",
        "scenarios/test_app_outages::test_a_stopped_stream_is_told",
    ],
    "the event log does not respond": [
        "integration/test_app_stream_servers::test_pushed_events_stand_or_are_refused",
        "integration/test_actors_stream::test_a_worker_waits_for_what_it_needs",
    ],
    "an event cannot be computed": [
        "unit/features/stream/test_processor::test_an_event_that_cannot_be_computed_becomes_a_dead_letter"
    ],
    "rows break their rules": [
        "unit/features/definitions/test_expecting::test_broken_rules_raise_an_alert"
    ],
    "a source gets no events": [
        "unit/app/monitoring/slo/test_service_levels::test_overdue_events_raise_an_alert"
    ],
    "served features are wrong": [
        "unit/app/monitoring/quality/test_regular_checks::test_served_features_are_checked_every_day"
    ],
    "data drifts": ["scenarios/test_app_predictions::test_drift_is_reported"],
    "a training worker crashes": [
        "integration/test_training_on_ray::test_kills_change_nothing_but_the_time",
        "drills/test_machines::test_a_training_machine_and_the_head_may_die",
    ],
    "a schedule's or rule's training fails": [
        "unit/app/monitoring/alerts/test_alert_causes::test_a_failed_automatic_training_alerts_until_one_succeeds"
    ],
    "a scheduled materialization fails": [
        "unit/app/monitoring/alerts/test_alert_causes::test_an_interrupted_materialization_alerts_and_is_retried"
    ],
    "a scheduled prediction fails": [
        "integration/test_nightly_scoring::test_two_weeks_score_each_row_once_with_the_version_of_its_day"
    ],
    "a schedule's function fails": [
        "integration/test_nightly_scoring::test_a_failed_function_holds_back_what_follows_it"
    ],
    "a schedule's inputs are late": [
        "integration/test_nightly_scoring::test_a_run_with_max_wait_starts_without_its_inputs"
    ],
    "a job for lake maintenance, snapshots, adaptation or a rollout's outcomes fails": [
        "unit/app/models/automation/test_background_jobs::test_a_failed_job_alerts_until_a_retry_succeeds"
    ],
    "a background job runs for over six hours": [
        "unit/app/models/automation/test_background_jobs::test_a_job_that_hangs_is_reported"
    ],
    "a check or background task keeps failing": [
        "unit/app/monitoring/alerts/test_alert_timelines::test_alerts_follow_their_causes",
        "unit/app/monitoring/alerts/test_alert_causes::test_a_failing_chore_alerts_across_restarts",
    ],
    "a schedule's time is missed": [
        "unit/app/models/automation/test_schedules::test_missed_times_are_made_up_for_once_or_skipped"
    ],
    "the control plane crashes": [
        "scenarios/test_app_recovery::test_a_killed_control_loop_comes_back_and_goes_on"
    ],
    "a machine is lost": ["drills/test_machines::test_each_machine_may_die"],
    "all machines lose power": [
        "unit/app/cluster/lifecycle/test_lifecycle::test_down_clears_what_a_dead_cluster_left",
        "unit/features/stream/test_embedded_log::test_a_killed_appender_loses_nothing_it_acknowledged",
    ],
    "the disk is nearly full": [
        "unit/app/monitoring/alerts/test_outages::test_a_disk_that_is_nearly_full_is_told"
    ],
    "the disk is full": [
        "unit/features/offline/test_lake::test_a_full_disk_adds_nothing",
        "unit/genai_gateway/test_records::test_no_record_is_lost_while_the_disk_is_full",
        "unit/app/governance/audit/test_audit::test_every_change_is_on_record_before_it_is_made",
    ],
    "PostgreSQL does not respond": [
        "contracts/test_database_outage::test_changes_are_refused_until_the_database_is_back"
    ],
    "the object storage does not respond": [
        "unit/training/test_stored::test_another_node_gets_it_by_name_and_then_needs_no_storage",
        "unit/serving/test_spool::test_a_table_that_fails_holds_no_other_up",
    ],
    "your Iceberg catalog does not respond": [
        "unit/app/data/features/test_published_tables::test_tables_are_published"
    ],
    "a certificate has expired": [
        "integration/test_gateway_upstream_manners::test_only_a_server_that_proves_its_name_is_asked"
    ],
    "an API key has expired": ["unit/app/governance/keys/test_keys::test_an_expired_key_is_gone"],
    "an alert receiver does not respond": [
        "unit/app/monitoring/alerts/test_alerts::test_an_alert_is_delivered_once_it_can_be"
    ],
    "the audit log is altered": [
        "unit/app/governance/audit/test_audit::test_an_altered_audit_is_found",
        "unit/app/governance/audit/test_audit::test_a_record_that_is_gone_is_missed",
    ],
    "a backup is damaged": [
        "unit/app/cluster/backup/test_backup::test_a_damaged_backup_changes_nothing"
    ],
    "the gateway or the MLflow server does not start": [
        "scenarios/test_services_come_back::test_services_come_back_after_a_crash",
        "unit/app/cluster/lifecycle/test_services::test_a_service_that_stays_down_raises_an_alert",
    ],
    "a language model fails": [
        "integration/test_gateway_upstream_failures::test_another_target_answers"
    ],
    "a gateway replica crashes": [
        "integration/test_gateway_on_ray::test_a_replica_killed_mid_stream_ends_the_stream_and_settles"
    ],
}
"""The failures by their words on the page, with a test for each thing that it says."""


def test_each_failure_on_the_page_is_caused() -> None:
    """By tests that exist, which `make test-all` runs."""
    page = PAGE.read_text()
    table = page.split("## What can fail")[1].split("\n## ")[0]
    rows = re.findall(r"^\| ([^|*-][^|]*) \|", table, re.MULTILINE)
    assert rows == ["failure", *FAULTS]
    for name in (name for names in FAULTS.values() for name in names):
        file, test = name.split("::")
        assert f"def {test}(" in (TESTS / f"{file}.py").read_text(), name


def test_each_quoted_message_is_in_the_source() -> None:
    """Its words, between the parts that vary."""
    page = PAGE.read_text().partition("## Error")[2]
    messages = re.findall(r"^\| `([^`]+)` \|", page, re.MULTILINE)
    rooms = ("app", "features", "genai_gateway", "serving", "training")
    source = "".join(p.read_text() for room in rooms for p in (TESTS.parent / room).rglob("*.py"))
    assert len(messages) > 15
    assert [m for m in messages if any(part.strip() not in source for part in m.split("…"))] == []
