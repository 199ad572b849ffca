# All platform metrics, keyed by their name in the code. In Prometheus, names are prefixed with ray_.
# `tondo metrics export` draws the dashboard from this table. by: the labels that a panel groups by.

Predictions:
  tondo_requests_total: {by: [route, status], unit: reqps, says: Completed requests}
  tondo_request_latency_ms: {by: [route], unit: ms, says: Time from request to response in the replica}
  tondo_failed_groups_total: {by: [reason], unit: ops, says: Groups of requests that failed and were answered one by one}
  tondo_refused_total: {by: [reason], unit: reqps, says: Requests rejected under load}
  tondo_degraded_total: {by: [level], unit: reqps, says: Responses with incomplete features}
  tondo_fallbacks_total: {by: [reason], unit: reqps, says: Fallback responses}
  tondo_function_failures_total: {by: [reason], unit: ops, says: Failed calls of Python functions}
  tondo_feature_states_total: {by: [state], unit: ops, says: Features read}
  tondo_feature_reads_total: {by: [tier], unit: ops, says: Entities read from each cache and the store}

Replicas:
  tondo_busy_share: {by: [WorkerId], unit: percentunit, says: Load as a fraction of one core}
  tondo_models_loaded: {by: [WorkerId], unit: short, says: Models in memory}
  tondo_model_bytes: {by: [WorkerId], unit: bytes, says: Memory of the loaded models}
  tondo_feature_cache_bytes: {by: [WorkerId], unit: bytes, says: Estimated memory of the cached features}
  tondo_model_cache_total: {by: [event], unit: ops, says: Models loaded and unloaded}
  tondo_function_restarts_total: {by: [reason], unit: ops, says: Processes of Python functions that were replaced}
  tondo_haproxy_restarts_total: {by: [], unit: short, says: HAProxy processes that died and were replaced}
  tondo_reconcile_actions_total: {by: [action], unit: ops, says: Control loop actions}

Streams:
  tondo_stream_behind_seconds: {by: [stream, partition], unit: s, says: Time since a worker last caught up}
  tondo_stream_lag_seconds: {by: [stream, partition], unit: s, says: Time until an event was online}
  tondo_stream_backlog_events: {by: [stream, partition], unit: short, says: Events not yet read}
  tondo_stream_quarantined_events: {by: [stream, partition], unit: short, says: Quarantined events}
  tondo_stream_events_total: {by: [stream, outcome], unit: ops, says: Events read}

GenAI Gateway:
  tondo_llm_requests_total: {by: [served, outcome], unit: reqps, says: Requests to language models}
  tondo_llm_time_to_first_token_ms: {by: [served], unit: ms, says: Time to the first token}
  tondo_llm_inter_token_ms: {by: [model], unit: ms, says: Time between tokens}
  tondo_llm_duration_ms: {by: [served], unit: ms, says: Duration of completed requests}
  tondo_llm_tokens_total: {by: [kind], unit: ops, says: Tokens}
  tondo_llm_cost_nano_usd_total: {by: [project], unit: short, says: Cost in billionths of a US dollar per second}
  tondo_llm_excess_nano_usd_total: {by: [project], unit: short, says: Cost above the reservations}
  tondo_llm_findings_total: {by: [policy, action], unit: ops, says: Guardrail findings}
  tondo_llm_retries_total: {by: [model], unit: ops, says: Retries}

Followers and served files:
  tondo_features_age_s: {by: [instance], unit: s, says: Time since the features were known to be current}
  tondo_follower_silence_s: {by: [instance], unit: s, says: Time since the platform last responded}
  tondo_follower_lease_s: {by: [instance], unit: s, says: Time until it refuses requests if it is cut off}
  tondo_follower_unsent_bytes: {by: [instance], unit: bytes, says: Predictions that wait on disk}
  tondo_follower_dropped_predictions: {by: [instance], unit: short, says: Predictions that were never logged}
