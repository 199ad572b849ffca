"""From order lines to baskets to features, with SQL, a Python function and a text embedding."""

import re
from datetime import datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any

import numpy as np
from huggingface_hub import hf_hub_download

import tondo.features as f

ENCODER, REVISION = "Xenova/all-MiniLM-L6-v2", "751bff37182d3f1213fa05d7196b954e230abad9"
DEVICES = {
    "tablet": re.compile(r"iPad|Android(?!.*Mobile)"),
    "phone": re.compile(r"iPhone|Mobile"),
}


@f.function
def device(user_agent: str) -> str:
    """Classifies a user agent as a tablet, a phone or a desktop."""
    return next(
        (name for name, pattern in DEVICES.items() if pattern.search(user_agent)), "desktop"
    )


def load_encoder(files: Path) -> tuple[Any, Any]:
    """Loads the tokenizer and the network, once per process."""
    from onnxruntime import InferenceSession, SessionOptions
    from tokenizers import Tokenizer

    tokenizer = Tokenizer.from_file(str(files / "tokenizer.json"))
    tokenizer.no_padding()
    options = SessionOptions()
    options.intra_op_num_threads = 1
    return tokenizer, InferenceSession(files / "onnx/model.onnx", options)


@f.function(
    load=load_encoder,
    files={
        name: hf_hub_download(ENCODER, name, revision=REVISION)
        for name in ("onnx/model.onnx", "tokenizer.json")
    },
    # The installed versions, which saves a download. In your own project, write them out.
    requirements=[f"{name}=={version(name)}" for name in ("onnxruntime", "tokenizers")],
)
def embed(encoder: tuple[Any, Any], text: str) -> list[float]:
    """Embeds one text at a time, because padding in a batch would change the last digits."""
    tokenizer, session = encoder
    ids = np.array([tokenizer.encode(text).ids])
    inputs = {
        "input_ids": ids,
        "attention_mask": np.ones_like(ids),
        "token_type_ids": np.zeros_like(ids),
    }
    token_vectors = session.run(None, inputs)[0][0]
    return list(token_vectors.mean(axis=0).tolist())


customer = f.Entity("customer", key="customer_id")

order_lines = f.Source(
    "order_lines",
    table="lake.order_lines",
    event_time="added_at",
    event_id=["order_id", "line"],
    schema={
        "order_id": str,
        "line": int,
        "customer_id": str,
        "product": str,
        "cents": int,
        "user_agent": str,
        "added_at": datetime,
    },
)

offers = f.Source(
    "offers",
    table="lake.offers",
    event_time="shown_at",
    schema={
        "customer_id": str,
        "product": str,
        "user_agent": str,
        "shown_at": datetime,
        "accepted": bool,
    },
)

# A basket is complete once 30 minutes have passed without a new line. With min(added_at) as its
# time, the leak check would refuse this table.
baskets = f.Source(
    "baskets",
    table="lake.baskets",
    event_time="closed_at",
    event_id="order_id",
    schema={
        "order_id": str,
        "customer_id": str,
        "products": str,
        "total": float,
        "user_agent": str,
        "closed_at": datetime,
    },
    derived=f.Select(
        """
        SELECT order_id, customer_id,
               string_agg(product, ', ' ORDER BY line) AS products,
               sum(cents) / 100 AS total,
               arg_max(user_agent, line) AS user_agent,
               max(added_at) + INTERVAL 30 MINUTE AS closed_at
        FROM order_lines
        GROUP BY order_id, customer_id
        """,
        inputs=[order_lines],
        lookback=f.days(1),
    ),
)

shopping = f.FeatureView(
    "shopping",
    entity=customer,
    source=baskets,
    features={
        "baskets_30d": f.count().over(f.days(30)),
        "mean_total_30d": f.mean(f.col("total")).over(f.days(30)),
        "usual_device": f.mode(device(f.col("user_agent"))).over(f.days(30)),
        "last_basket": f.last(embed(f.col("products"))).over(f.events(1)),
    },
)

offer = f.RequestView(
    "offer",
    request={"product": str, "user_agent": str},
    features={
        "similarity": f.cosine(embed(f.col("product")), f.ref("shopping:last_basket")),
        "on_usual_device": device(f.col("user_agent")) == f.ref("shopping:usual_device"),
    },
)

acceptance = f.FeatureService(
    "acceptance", ["shopping:baskets_30d", "shopping:mean_total_30d", offer]
)
