"""Turns S3's operations into HTTP requests, and parses their answers, with botocore's description
of the API. Operations, parameters and results have the names of Amazon's reference.

No botocore session is involved, so nothing here reads ``~/.aws`` or uses the network.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any

from botocore.awsrequest import AWSRequest, HeadersDict  # type: ignore[import-untyped]
from botocore.endpoint_provider import EndpointProvider  # type: ignore[import-untyped]
from botocore.exceptions import BotoCoreError  # type: ignore[import-untyped]
from botocore.loaders import Loader  # type: ignore[import-untyped]
from botocore.model import ServiceModel  # type: ignore[import-untyped]
from botocore.parsers import ResponseParserError, RestXMLParser  # type: ignore[import-untyped]
from botocore.serialize import RestXMLSerializer  # type: ignore[import-untyped]
from botocore.utils import percent_encode_sequence  # type: ignore[import-untyped]

from node.common.ports.errors import BucketFailed, BucketUnavailable

Fields = dict[str, Any]


@dataclass(frozen=True, slots=True)
class BucketAddress:
    name: str
    region: str
    endpoint: str | None = None
    """``None`` stands for Amazon S3."""
    virtual_host: bool = False
    """Whether the bucket's name goes into the host name, if it can, rather than into the path."""
    ca: str = ""
    """Certificates in PEM that are trusted in addition to the system's."""


class Operations:
    """The first instance reads botocore's files. Methods raise ``BucketFailed``."""

    def __init__(self, address: BucketAddress) -> None:
        self._address = address
        self._model, self._endpoints = _description()
        self._parser = RestXMLParser(timestamp_parser=str)

    def request(self, operation: str, parameters: Fields) -> AWSRequest:
        """Returns the request without a signature."""
        bucket = self._address.name
        parts = RestXMLSerializer().serialize_to_request(
            {"Bucket": bucket, **parameters}, self._model.operation_model(operation)
        )
        url = self._bucket_url() + parts["url_path"].removeprefix(f"/{bucket}")
        if parts["query_string"]:
            url += "&" if "?" in url else "?"
            url += percent_encode_sequence(parts["query_string"])
        headers = {name: str(value) for name, value in parts["headers"].items()}
        if parts["method"] in ("PUT", "POST"):
            # Otherwise aiohttp adds this header after the signature, which Ceph 19.2.6 refuses.
            headers.setdefault("Content-Type", "application/octet-stream")
        return AWSRequest(parts["method"], url, headers, parts["body"])

    def result(self, operation: str, headers: Mapping[str, str], body: bytes) -> Fields:
        """Times are left as text, because botocore's parser for them would slow down listings."""
        model = self._model.operation_model(operation)
        # The parser would decode an object's content as text.
        document = b"" if model.has_streaming_output else body
        answer = {"status_code": 200, "headers": HeadersDict(headers), "body": document}
        try:
            return {**self._parser.parse(answer, model.output_shape), "Body": body}
        except (ResponseParserError, ValueError) as error:
            raise BucketUnavailable(f"cannot parse the bucket's answer to {operation}") from error

    def error(self, body: bytes) -> tuple[str, str]:
        """Returns the code and the message of an error document, or else empty strings."""
        answer = {"status_code": 400, "headers": {}, "body": body.strip()}
        parsed = self._parser.parse(answer, None)
        found = parsed if "Code" in parsed else parsed["Error"]  # the first has an XML namespace
        if not isinstance(found, dict) or found.get("Code") == "400":  # botocore's placeholder
            return "", ""
        return str(found.get("Code") or ""), str(found.get("Message") or "")

    def _bucket_url(self) -> str:
        address = self._address
        try:
            found = self._endpoints.resolve_endpoint(
                Bucket=address.name,
                Region=address.region,
                Endpoint=address.endpoint,
                ForcePathStyle=not address.virtual_host,
            )
        except BotoCoreError as error:
            raise BucketFailed(f"the bucket has no valid address: {error}") from error
        return str(found.url)


@cache
def _description() -> tuple[ServiceModel, EndpointProvider]:
    loader = Loader([Loader.BUILTIN_DATA_PATH], include_default_search_paths=False)
    model = loader.load_service_model("s3", "service-2")
    # The parser looks for each known field in each object of a listing.
    listed = model["shapes"]["Object"]
    listed["members"] = {name: listed["members"][name] for name in ("Key", "Size", "LastModified")}
    rules = loader.load_service_model("s3", "endpoint-rule-set-1")
    return ServiceModel(model), EndpointProvider(rules, loader.load_data("partitions"))
