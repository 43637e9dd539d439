"""Runs the Nexmark queries on Squall and its peers, checks each final result against DuckDB, and times them."""

from harness import flink
from harness.options import new_parser, parse_comparison
from nexmark.suite import Nexmark

QUERIES = [f"q{number}" for number in range(24)]


def main() -> None:
    parser = new_parser("nexmark", __doc__, events=100_000)
    parser.add_argument(
        "--queries", dest="jobs", nargs="+", choices=QUERIES, default=QUERIES, metavar="qN", help="default: q0 to q23"
    )
    options = parse_comparison(parser, peers=["duckdb", *flink.ENGINES], default_peers=[], rounds=0, heap="2g")
    Nexmark(options).run()


if __name__ == "__main__":
    main()
