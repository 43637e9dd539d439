"""Compares the CPU time of Nexmark queries on a cluster with that in one process, from file to file."""

from harness.options import parse
from nexmark.cluster_suite import ClusterSuite, cluster_parser


def main() -> None:
    ClusterSuite(parse(cluster_parser("cluster", __doc__, peers=[]))).run()


if __name__ == "__main__":
    main()
