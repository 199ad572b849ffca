"""The gRPC server of a replica. All replicas of a node share one port.

Serve's own gRPC ingress is not used. It listens on all interfaces, and with more than one
application it requires metadata that clients of the protocol do not send.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import grpc
from tritonclient.grpc import service_pb2 as messages

from tondo.features.durations import DAY, SECOND
from tondo.features.errors import BadInput, NotFound, Unavailable
from tondo.serving.admission.admission import headers_of
from tondo.serving.handler import RequestHandler
from tondo.serving.inference.request import InferRequest, parse_infer_request
from tondo.serving.inference.scores import InferResult, check_ready, get_ready_model, infer
from tondo.serving.inputs.body import MAX_BODY
from tondo.serving.inputs.call import Call, ServedOperation
from tondo.serving.inputs.tensors import STRING_DATATYPE, RawBytes, tensor_to_bytes
from tondo.serving.predictor import Predictor
from tondo.serving.web.answers import model_metadata
from tondo.serving.web.problem import error_status, format_error_reason

if TYPE_CHECKING:
    from tondo.serving.tls.renewal import RenewedCertificate

MAX_IN_FLIGHT = 512
_MAX_REASON_LENGTH = 2_000
"""The maximum error message length, since gRPC sends errors in a size-limited header."""
_GRPC_STATUS_CODES = {
    400: grpc.StatusCode.INVALID_ARGUMENT,
    401: grpc.StatusCode.UNAUTHENTICATED,
    403: grpc.StatusCode.PERMISSION_DENIED,
    404: grpc.StatusCode.NOT_FOUND,
    409: grpc.StatusCode.FAILED_PRECONDITION,
    413: grpc.StatusCode.RESOURCE_EXHAUSTED,
    429: grpc.StatusCode.RESOURCE_EXHAUSTED,
    503: grpc.StatusCode.UNAVAILABLE,
    504: grpc.StatusCode.DEADLINE_EXCEEDED,
}
_SERVER_OPTIONS = (
    ("grpc.so_reuseport", 1),
    ("grpc.max_receive_message_length", MAX_BODY),
    ("grpc.max_send_message_length", -1),
)


def _handle_live(predictor: Predictor, call: Call) -> Any:
    return messages.ServerLiveResponse(live=True)


def _handle_ready(predictor: Predictor, call: Call) -> Any:
    try:
        check_ready(predictor)
    except Unavailable:
        return messages.ServerReadyResponse(ready=False)
    return messages.ServerReadyResponse(ready=True)


def _handle_server_metadata(predictor: Predictor, call: Call) -> Any:
    return messages.ServerMetadataResponse(name="tondo", version="2")


def _handle_model_ready(predictor: Predictor, call: Call) -> Any:
    try:
        get_ready_model(predictor, call.body.name, call.body.version)
    except NotFound, Unavailable:
        return messages.ModelReadyResponse(ready=False)
    return messages.ModelReadyResponse(ready=True)


def _handle_model_metadata(predictor: Predictor, call: Call) -> Any:
    model = get_ready_model(predictor, call.body.name, call.body.version)
    return metadata_message(model_metadata(call.body.name, model, with_categories=False))


def _handle_infer(predictor: Predictor, call: Call) -> Any:
    name, version = call.body.model_name, call.body.model_version
    return response_message(infer(predictor, name, version, lambda: parse_infer_message(call.body)))


OPERATIONS = {
    "ServerLive": ServedOperation("grpc_live", _handle_live, is_open=True, is_cheap=True),
    "ServerReady": ServedOperation("grpc_ready", _handle_ready, is_open=True, is_cheap=True),
    "ServerMetadata": ServedOperation("grpc_server", _handle_server_metadata, is_cheap=True),
    "ModelReady": ServedOperation("grpc_model_ready", _handle_model_ready, is_cheap=True),
    "ModelMetadata": ServedOperation("grpc_metadata", _handle_model_metadata, is_cheap=True),
    "ModelInfer": ServedOperation("grpc_infer", _handle_infer),
}
"""The operations by gRPC method name. Other methods return UNIMPLEMENTED."""


class RpcServer:
    """A gRPC server for the Open Inference Protocol. ``address`` is ``host:port``."""

    def __init__(
        self, handler: RequestHandler, address: str, certificate: RenewedCertificate | None = None
    ) -> None:
        self._handler = handler
        self._address = address
        self._certificate = certificate
        self._server: Any = None

    async def start(self) -> int:
        """Starts listening and returns the port. Raises Unavailable if the address is in use."""
        self._server = grpc.aio.server(
            options=_SERVER_OPTIONS, maximum_concurrent_rpcs=MAX_IN_FLIGHT
        )
        # The generated class would log a traceback for every call that is not implemented.
        method_handlers = {
            name: grpc.unary_unary_rpc_method_handler(
                partial(self._handle, operation),
                request_deserializer=getattr(messages, f"{name}Request").FromString,
                response_serializer=getattr(messages, f"{name}Response").SerializeToString,
            )
            for name, operation in OPERATIONS.items()
        }
        service = "inference.GRPCInferenceService"
        self._server.add_generic_rpc_handlers(
            (grpc.method_handlers_generic_handler(service, method_handlers),)
        )
        try:
            if self._certificate is None:
                port: int = self._server.add_insecure_port(self._address)
            else:
                port = self._server.add_secure_port(self._address, _credentials(self._certificate))
        except RuntimeError as error:
            raise Unavailable(f"gRPC cannot listen on {self._address}: {error}") from None
        await self._server.start()
        return port

    async def stop(self, grace_s: float = 1.0) -> None:
        """Stops the server, giving in-flight requests ``grace_s`` seconds to finish."""
        if self._server is not None:
            await self._server.stop(grace_s)

    async def _handle(self, operation: ServedOperation, message: Any, context: Any) -> Any:
        """Serves an RPC, converting errors to gRPC status codes."""
        call = _to_http_call(operation, message, context)
        try:
            return await self._handler.handle(call)
        except Exception as error:
            code = _GRPC_STATUS_CODES.get(error_status(error)[0], grpc.StatusCode.INTERNAL)
            request_id_header = ("x-request-id", call.id)
            await context.abort(
                code, format_error_reason(error, call.id)[:_MAX_REASON_LENGTH], (request_id_header,)
            )


def _credentials(certificate: RenewedCertificate) -> Any:
    """Returns credentials that use the current certificate for each new connection."""
    served: object = None

    def fetch_if_renewed() -> Any:
        nonlocal served
        if (pair := certificate.current().pair) is served:
            return None
        served = pair
        contents = pair.key_pem.encode(), pair.certificates_pem.encode()
        return grpc.ssl_server_certificate_configuration([contents])

    return grpc.dynamic_ssl_server_credentials(fetch_if_renewed(), fetch_if_renewed)


def _to_http_call(operation: ServedOperation, message: Any, context: Any) -> Call:
    """Converts a gRPC request to its HTTP equivalent."""
    name = getattr(message, "model_name", getattr(message, "name", ""))
    remaining_s = context.time_remaining()
    remaining_us = None if remaining_s is None else int(min(remaining_s * SECOND, DAY))
    headers = headers_of(message.ByteSize(), remaining_us)
    metadata = dict(context.invocation_metadata() or ())
    for header in ("authorization", "x-request-id"):
        headers[header.encode()] = str(metadata.get(header, "")).encode()
    path = f"/v2/models/{quote(name, safe='')}"
    return Call(path, headers, message, operation=operation)


_CONTENT_FIELDS = {
    "BOOL": "bool_contents",
    **dict.fromkeys(("INT8", "INT16", "INT32"), "int_contents"),
    "INT64": "int64_contents",
    **dict.fromkeys(("UINT8", "UINT16", "UINT32"), "uint_contents"),
    "UINT64": "uint64_contents",
    "FP32": "fp32_contents",
    "FP64": "fp64_contents",
    STRING_DATATYPE: "bytes_contents",
}
"""The protobuf field for each datatype. FP16 is supported only as raw bytes."""


def parse_infer_message(message: Any) -> InferRequest:
    """Parses a gRPC ``ModelInferRequest``. Raises BadInput if it is invalid."""
    raw_contents = message.raw_input_contents
    if raw_contents and len(raw_contents) != len(message.inputs):
        raise BadInput(
            f"raw_input_contents has {len(raw_contents)} entries for {len(message.inputs)} inputs",
            "Send one entry per input, or put the values in contents.",
        )
    request = {
        "id": message.id,
        "inputs": [
            _tensor_to_dict(tensor, raw_contents[i] if raw_contents else None)
            for i, tensor in enumerate(message.inputs)
        ],
        "outputs": [
            {"name": tensor.name, "parameters": _parameters_to_dict(tensor.parameters)}
            for tensor in message.outputs
        ],
        "parameters": {"binary_data_output": bool(raw_contents)},
    }
    content = raw_contents[0] if len(raw_contents) == 1 else b"".join(raw_contents)
    return parse_infer_request(request, RawBytes(memoryview(content)))


def metadata_message(metadata: dict[str, Any]) -> Any:
    """Converts model metadata to protobuf, which has no field for column names."""
    tensors = {
        direction: [
            {k: v for k, v in tensor.items() if k != "parameters"} for tensor in metadata[direction]
        ]
        for direction in ("inputs", "outputs")
    }
    return messages.ModelMetadataResponse(**{**metadata, **tensors})


def response_message(result: InferResult) -> Any:
    """Builds a ``ModelInferResponse`` in the request's encoding (raw or typed)."""
    message = messages.ModelInferResponse(
        model_name=result.name, model_version=result.version, id=result.request.id
    )
    for name, value in result.parameters.items():
        kind = "string_param" if isinstance(value, str) else "int64_param"
        setattr(message.parameters[name], kind, value)
    for tensor in result.outputs():
        header = {"name": tensor.name, "datatype": tensor.datatype, "shape": tensor.values.shape}
        output = message.outputs.add(**header)
        if result.request.binary:
            message.raw_output_contents.append(tensor_to_bytes(tensor))
        elif tensor.datatype == STRING_DATATYPE:
            output.contents.bytes_contents.extend((text or "").encode() for text in tensor.values)
        else:
            output.contents.fp64_contents.extend(tensor.values.ravel().tolist())
    return message


def _tensor_to_dict(tensor: Any, raw_content: bytes | None) -> dict[str, Any]:
    data = {"name": tensor.name, "datatype": tensor.datatype, "shape": list(tensor.shape)}
    if raw_content is not None:
        return {**data, "parameters": {"binary_data_size": len(raw_content)}}
    field_name = _CONTENT_FIELDS.get(tensor.datatype)
    return {**data, "data": list(getattr(tensor.contents, field_name))} if field_name else data


def _parameters_to_dict(parameters: Any) -> dict[str, Any]:
    choices = (
        (name, parameter, parameter.WhichOneof("parameter_choice"))
        for name, parameter in parameters.items()
    )
    return {
        name: getattr(parameter, choice)
        for name, parameter, choice in choices
        if choice is not None
    }
