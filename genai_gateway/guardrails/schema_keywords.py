"""Provider schema keywords that guardrails skip when they appear in their expected fields.

For requests this is an allowlist: everything else is scanned as text. It contains only keywords
that the gateway parses.
"""

from __future__ import annotations

_REQUEST_FIELDS = """
annotations arguments audio_url background budget_tokens call_id content conversation data
description detail disable_parallel_tool_use effort encrypted_content file file_data format function
id image_url images include_usage input input_audio instructions is_error json_schema logprobs
max_completion_tokens max_output_tokens max_tokens media_type messages model n name output
output_config output_format parallel_tool_calls previous_response_id reasoning reasoning_effort
refusal response_format result role seed signature source status stop stop_sequences stream
stream_options strict summary system temperature text thinking thinking_blocks tool_call_id
tool_calls tool_choice tool_use_id tools top_k top_p type url user
"""
_REASONING_EFFORTS = "high low max medium minimal none xhigh"
_REQUEST_KEYWORDS = """
any assistant auto base64 completed custom developer document enabled file function function_call
function_call_output image image_url in_progress incomplete input_audio input_file input_image
input_text json_object json_schema message mp3 output_text reasoning reasoning_text refusal required
summary_text system text thinking tool tool_result tool_use url user wav
"""
_REQUEST_IDENTIFIER_FIELDS = """
call_id id image_url media_type model name signature tool_call_id tool_use_id url
"""
_RESPONSE_IDENTIFIER_FIELDS = """
call_id encrypted_content finish_reason id item_id media_type model object role signature status
stop_reason system_fingerprint thought_signature tool_call_id tool_use_id type
"""

REASONING_EFFORTS = frozenset(_REASONING_EFFORTS.split())
# Request fields that the gateway parses. For any other field, both key and value are scanned.
REQUEST_FIELDS = frozenset(_REQUEST_FIELDS.split())
# Enum values that are exempt from scanning when they appear in one of WORD_FIELDS.
REQUEST_KEYWORDS = frozenset(_REQUEST_KEYWORDS.split()) | REASONING_EFFORTS
KEYWORD_FIELDS = frozenset(
    {"effort", "format", "reasoning_effort", "role", "status", "tool_choice", "type"}
)
# Request fields that contain identifiers, which are checked but never redacted.
REQUEST_IDENTIFIER_FIELDS = frozenset(_REQUEST_IDENTIFIER_FIELDS.split())
# Request fields that may contain base64-encoded media.
MEDIA_FIELDS = frozenset({"audio_url", "data", "file_data", "image_url", "result", "url"})
# Request and response fields that contain arbitrary JSON, which is scanned in full.
DATA_FIELDS = frozenset({"input_schema", "metadata", "parameters", "schema"})
# Tool arguments written by the model. Their keys are scanned too.
ARGUMENT_FIELDS = frozenset({"arguments", "input", "args"})
# Response fields that must reach the client unchanged.
RESPONSE_IDENTIFIER_FIELDS = frozenset(_RESPONSE_IDENTIFIER_FIELDS.split())
