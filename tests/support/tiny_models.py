"""Language models with random weights, small enough to be converted and trained in a moment."""

from __future__ import annotations

import json
from pathlib import Path

import torch
import transformers
from tokenizers import Regex, Tokenizer, decoders, models, normalizers, pre_tokenizers, trainers

TEMPLATE = (
    "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content }}<|im_end|>\n{% endfor %}"
    "{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
)
_CORPUS = [
    "user assistant system Where is my parcel, refund, invoice or delivery? 12345 2024 678",
    "billing, shipping, urgent normal Repeat: true false It's I'LL naïve \n\n snake_case",
]
_WORDS = (
    r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|%s"
    r"| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+"
)
_LLAMA_3_POSITIONS = {
    "rope_type": "llama3",
    "rope_theta": 500.0,
    "factor": 8.0,
    "low_freq_factor": 1.0,
    "high_freq_factor": 4.0,
    "original_max_position_embeddings": 32,
}
FAMILIES = {
    "smollm": (transformers.LlamaConfig, "", {"tie_word_embeddings": True}),
    "llama3": (transformers.LlamaConfig, r"\p{N}{1,3}", {"rope_parameters": _LLAMA_3_POSITIONS}),
    "qwen2": (transformers.Qwen2Config, r"\p{N}", {}),
    "qwen3": (transformers.Qwen3Config, r"\p{N}", {"head_dim": 32}),
}
"""Each family's kind of configuration, the digits of one word, and its other settings."""


def save_tiny_model(folder: Path, family: str = "smollm", seed: int = 0) -> Path:
    """Saves a model and its tokenizer as ``transformers`` does."""
    config_type, digits, settings = FAMILIES[family]
    tokenizer = _train_tokenizer(digits)
    if family.startswith("qwen"):
        tokenizer.normalizer = normalizers.NFC()
    config = config_type(
        vocab_size=tokenizer.get_vocab_size() + 3,  # real models pad their embeddings
        hidden_size=64,
        intermediate_size=128,
        num_hidden_layers=2,
        num_attention_heads=4,
        num_key_value_heads=2,
        max_position_embeddings=256,
        initializer_range=0.15,
        **settings,
    )
    torch.manual_seed(seed)
    model = transformers.AutoModelForCausalLM.from_config(config)
    with torch.no_grad():
        for parameter in model.parameters():
            if parameter.ndim == 1:  # biases and norms start as constants, which hide mistakes
                parameter += 0.2 * torch.randn_like(parameter)
    model.to(torch.bfloat16).save_pretrained(folder)
    tokenizer.save(str(folder / "tokenizer.json"))
    about = {"tokenizer_class": "PreTrainedTokenizerFast", "eos_token": "<|im_end|>"}
    (folder / "tokenizer_config.json").write_text(json.dumps(about | {"chat_template": TEMPLATE}))
    return folder


def _train_tokenizer(digits: str) -> Tokenizer:
    tokenizer = Tokenizer(models.BPE())
    split = pre_tokenizers.Digits(individual_digits=True)
    if digits:
        split = pre_tokenizers.Split(Regex(_WORDS % digits), "isolated")
    as_bytes = pre_tokenizers.ByteLevel(add_prefix_space=False, use_regex=not digits)
    tokenizer.pre_tokenizer = pre_tokenizers.Sequence([split, as_bytes])
    tokenizer.decoder = decoders.ByteLevel()
    trainer = trainers.BpeTrainer(
        vocab_size=400,
        show_progress=False,
        special_tokens=["<|endoftext|>", "<|im_start|>", "<|im_end|>"],
        initial_alphabet=pre_tokenizers.ByteLevel.alphabet(),
    )
    tokenizer.train_from_iterator(_CORPUS * 3, trainer)
    return tokenizer
