"""Apply a pipeline, give it the secret on stdin, and watch the workers until it works."""

import sys
import time
import tomllib
from pathlib import Path

import grpc
import squall.v1.cluster_pb2 as cluster
import squall.v1.common_pb2 as common
import squall.v1.pipelines_pb2 as pipelines
import squall.v1.secrets_pb2 as secrets
import squall.v1.topologies_pb2 as topologies
from squall.v1.cluster_pb2_grpc import ClusterStub
from squall.v1.pipelines_pb2_grpc import PipelinesStub
from squall.v1.secrets_pb2_grpc import SecretsStub
from squall.v1.topologies_pb2_grpc import TopologiesStub


def connect(settings_file: str) -> grpc.Channel:
    """Connect with the client.toml that `squall init` wrote."""
    settings = tomllib.loads(Path(settings_file).read_text())
    tls = grpc.ssl_channel_credentials(Path(settings["ca"]).read_bytes())
    token = grpc.access_token_call_credentials(settings["token"])
    credentials = grpc.composite_channel_credentials(tls, token)

    for master in settings["connect"].split(","):
        channel = grpc.secure_channel(master, credentials)
        try:
            ClusterStub(channel).Status(cluster.StatusRequest(), timeout=10)
        except grpc.RpcError as error:
            print(f"{master}: {error}", file=sys.stderr)
        else:
            return channel
    sys.exit("no master has answered")


def main(settings_file: str, pipeline_file: str, secret: str) -> None:
    channel = connect(settings_file)

    change = PipelinesStub(channel).Apply(pipelines.PipelineRequest(text=Path(pipeline_file).read_text()))
    print(f"{change.name} has version {change.version}")

    value = sys.stdin.read().removesuffix("\n")
    SecretsStub(channel).Set(secrets.SetSecretRequest(name=secret, value=value, topologies=[change.name]))

    for _ in range(120):
        time.sleep(1)
        for worker in ClusterStub(channel).Workers(cluster.WorkersRequest()).workers:
            used = worker.usage.total
            print(f"{worker.name}: heartbeat {worker.silent_ms} ms ago, {used.cpu_percent}% CPU")

        topology = TopologiesStub(channel).Get(topologies.GetTopologyRequest(name=change.name))
        if topology.summary.health == common.HEALTH_GREEN and not topology.opening and not topology.unapplied:
            print(f"{change.name} works")
            return

    sys.exit("; ".join(concern.cause for concern in topology.concerns))


if __name__ == "__main__":
    main(*sys.argv[1:])
