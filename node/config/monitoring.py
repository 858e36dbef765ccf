"""The settings of metrics, traces and logs."""

from typing import Literal
from urllib.parse import urlsplit

from pydantic import (
    Field,
    field_validator,
)

from node.config.section import Section
from node.config.urls import ListenAddress, http_url


class MonitoringSettings(Section, title="Monitoring"):
    metrics_port: int | None = Field(
        default=None,
        ge=1,
        le=65_535,
        description=(
            "Port for /metrics (docs/reference/metrics.md). It needs no token. Off if unset."
        ),
    )
    metrics_host: ListenAddress = Field(
        default="127.0.0.1", description="Address on which metrics_port listens."
    )
    metrics_names: bool = Field(
        default=False,
        description=(
            "Adds the sizes of the 20 largest repositories to the metrics. "
            "Anyone who can reach metrics_port then sees their names."
        ),
    )
    otlp_url: str | None = Field(
        default=None,
        description=(
            "Where transactions are sent as spans, by OTLP/HTTP: http://127.0.0.1:4318/v1/traces. "
            "The spans name repositories. Unset or empty: tracing is off."
        ),
    )
    trace_share: float = Field(
        default=0.01,
        ge=0,
        le=1,
        description=(
            "Fraction of ordinary transactions that are traced. Those that are aborted, "
            "unknown or slower than 1 s always are."
        ),
    )
    log_level: Literal["debug", "info", "warning"] = Field(
        default="info",
        description="Minimum log level. debug adds a line for every request and vote.",
    )

    @field_validator("otlp_url")
    @classmethod
    def _receiver(cls, value: str | None) -> str | None:
        if not value:
            return None
        value = http_url(value)
        if not urlsplit(value).path:
            raise ValueError(f"the URL must include its path, for example {value}/v1/traces")
        return value
