"""Tests the selection of benchmarks, and the comparison of their results with limits."""

import unittest

from runtime import Json, Metric, choose


def run(**metrics: float) -> Json:
    return {"ok": True, "why": None, "metrics": metrics}


class Tests(unittest.TestCase):
    def test_slow_groups_run_only_if_selected(self) -> None:
        names = ["rate", "rates", "cluster-rebalance", "cluster-node"]
        self.assertEqual(choose(names, []), ["rate", "rates"])
        self.assertEqual(choose(names, ["cluster-", "rate"]), ["rate", "cluster-rebalance", "cluster-node"])
        self.assertRaisesRegex(SystemExit, "no benchmark `cluster`", choose, names, ["cluster"])

    def test_ratios_are_taken_within_each_round(self) -> None:
        # The ratio of the medians would be 2.
        metric = Metric.of("x", [run(x=x, x_base=base) for x, base in [(1, 1), (1.2, 1), (2, 1), (6, 4), (6, 4)]])
        self.assertTrue(metric.meets({"max": 1.5}))
        self.assertFalse(metric.meets({"max": 1.4}))

    def test_a_limit_needs_a_baseline(self) -> None:
        for x, base, expected in [(1, 1, True), (1, 2, True), (1, 3, False), (1, 0, False)]:
            self.assertEqual(Metric.of("x", [run(x=x, x_base=base)]).meets({"min": 0.5}), expected)

    def test_a_failed_round_or_a_missing_metric_meets_no_limit(self) -> None:
        failed = {"ok": False, "why": "3 words lost", "metrics": {"x": 0.1}}
        metric = Metric.of("x", [run(x=1), failed, run(y=1)])
        self.assertEqual(metric, Metric([1], [], ["3 words lost", "no x"]))
        self.assertFalse(metric.meets(None))

    def test_a_misspelt_condition_is_an_error(self) -> None:
        self.assertRaises(KeyError, Metric.of("x", [run(x=1, x_base=1)]).meets, {"mx": 1})
