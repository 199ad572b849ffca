"""llama.cpp's server from conda-forge, with SmolLM2-135M-Instruct (Hugging Face, Apache-2.0)."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx

from tests.servers.environments import install_from_conda
from tests.servers.process import ServerProcess
from tests.support.ports import free_port

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
CONTEXT_TOKENS = 1_024
_PACKAGE = "llama.cpp=9222=cpu*"
# The model's own template has no tools. The server finds out from this one how they are called,
# and the model from its example.
_TEMPLATE = """\
{%- if tools %}<|im_start|>system
Tools: {{ tools | tojson }}<|im_end|>
<|im_start|>user
How is the weather in Lima?<|im_end|>
<|im_start|>assistant
<tool_call>
{"name": "weather", "arguments": {"city": "Lima"}}
</tool_call><|im_end|>
{% endif %}
{%- for message in messages %}<|im_start|>{{ message.role }}
{{ message.content or "" }}
{%- for call in message.tool_calls or [] %}<tool_call>
{"name": "{{ call.function.name }}", "arguments": {{ call.function.arguments | tojson }}}
</tool_call>
{%- endfor %}<|im_end|>
{% endfor %}
{%- if add_generation_prompt %}<|im_start|>assistant
{% endif %}"""


def model_file(name: str) -> Path:
    """A file of the model, downloaded if necessary."""
    from huggingface_hub import hf_hub_download

    return Path(hf_hub_download(MODEL, name))


def installed() -> Path:
    """The folder with the server and the model, which are fetched if they are not there yet."""
    return install_from_conda(
        "llama", [_PACKAGE], lambda folder: _write_gguf(folder / "model.gguf")
    )


@contextmanager
def llama_server(work: Path) -> Iterator[str]:
    """The address of a running server."""
    folder, port = installed(), free_port()
    url = f"http://127.0.0.1:{port}"
    command = [f"{folder}/env/bin/llama-server", "--model", f"{folder}/model.gguf", "--jinja"]
    command += ["--port", str(port), "--ctx-size", str(CONTEXT_TOKENS), "--parallel", "1"]
    command += ["--threads", "1", "--temp", "0", "--chat-template", _TEMPLATE]

    def is_ready() -> bool:
        try:
            return httpx.get(f"{url}/health", trust_env=False).is_success
        except httpx.TransportError:
            return False

    process = ServerProcess(command, work / "llama.log", work)
    process.start(is_ready, 120)
    try:
        yield url
    finally:
        process.kill()


def _write_gguf(path: Path) -> None:
    """Converts the model into the server's format, with weights of 8 bits."""
    import gguf
    from safetensors.torch import load_file

    config = json.loads(model_file("config.json").read_text())
    heads = {"q_proj": config["num_attention_heads"], "k_proj": config["num_key_value_heads"]}
    writer = gguf.GGUFWriter(path, "llama")
    writer.add_block_count(config["num_hidden_layers"])
    writer.add_context_length(config["max_position_embeddings"])
    writer.add_embedding_length(config["hidden_size"])
    writer.add_feed_forward_length(config["intermediate_size"])
    writer.add_head_count(heads["q_proj"])
    writer.add_head_count_kv(heads["k_proj"])
    writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
    writer.add_rope_freq_base(config["rope_theta"])

    tokenizer = json.loads(model_file("tokenizer.json").read_text())
    vocabulary, special = tokenizer["model"]["vocab"], {t["id"] for t in tokenizer["added_tokens"]}
    kinds = (gguf.TokenType.NORMAL, gguf.TokenType.CONTROL)
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
    writer.add_token_list(sorted(vocabulary, key=vocabulary.get))
    writer.add_token_types([kinds[number in special] for number in range(len(vocabulary))])
    writer.add_token_merges(tokenizer["model"]["merges"])
    writer.add_bos_token_id(config["bos_token_id"])
    writer.add_eos_token_id(config["eos_token_id"])
    writer.add_add_bos_token(False)

    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
    for name, tensor in load_file(model_file("model.safetensors")).items():
        weights, kind = tensor.float().numpy(), None
        if count := heads.get(name.split(".")[-2]):
            # The server rotates neighbouring values, Transformers those half a head apart.
            halves = weights.reshape(count, 2, -1, weights.shape[1])
            weights = halves.swapaxes(1, 2).reshape(weights.shape)
        if weights.ndim == 2:
            kind = gguf.GGMLQuantizationType.Q8_0
            weights = gguf.quantize(weights, kind)
        writer.add_tensor(names.get_name(name, (".weight",)), weights, raw_dtype=kind)
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()


if __name__ == "__main__":
    print(installed())
