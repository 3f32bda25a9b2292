"""The side-by-side benchmark's statistics, schedule, tables and chart."""

import os
import pathlib
import sys
import time
import unittest
from xml.etree import ElementTree

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))

from speed import chart, machine, sections, tables
from speed.generator import parse_report
from speed.model import BenchmarkError, Case, Setup, System
from speed.rounds import schedule

NEW = Case(sections.SINGLE)


def rounds(*values):
    return [dict.fromkeys(tables.METRICS, value) for value in values]


def throughput_results():
    rates = {System.TRIREME: 600, System.BASELINE: 1000, System.NATS: 200}
    return {case: rounds(rates[case.setup.system]) for case in sections.THROUGHPUT}


class StatisticsTest(unittest.TestCase):
    def test_numbers_have_three_significant_digits(self):
        self.assertEqual([tables.number(value) for value in (0, 0.7312, 9.996, 70_449)], ["0", "0.731", "10.0", "70,400"])

    def test_ratios_are_taken_within_a_round(self):
        results = {NEW: rounds(10, 20, 90), NEW.old(): rounds(5, 40, 30)}
        self.assertEqual(tables.median(results, NEW, "sends_per_s"), "20.0")
        self.assertEqual(tables.ratio(results, NEW, NEW.old()), "2.00× (0.50–3.00)")

    def test_a_missing_or_zero_reference_has_no_ratio(self):
        for reference in ([], rounds(0)):
            self.assertEqual(tables.ratio({NEW: rounds(1), NEW.old(): reference}, NEW, NEW.old()), tables.ABSENT)

    def test_failed_and_empty_runs_are_errors(self):
        good = {"messages": 5, "messagesPerSecond": 5, "p50Ms": 1, "p99Ms": 2, "errors": {}}
        report = {"sends": good, "reads": good}
        self.assertEqual(parse_report(report, sections.STEADY)["reads_p99_ms"], 2)
        for kind in report:
            for fault in ({"errors": {"code 2": 1}}, {"messages": 0}):
                with self.assertRaisesRegex(BenchmarkError, f"{kind} failed"):
                    parse_report(report | {kind: good | fault}, sections.STEADY)

    def test_the_cpu_clock_is_precise(self):
        readings = [time.process_time(), machine.cpu_seconds([os.getpid()]), time.process_time()]
        self.assertEqual(readings, sorted(readings))


class ScheduleTest(unittest.TestCase):
    def test_each_system_goes_first_in_turn(self):
        firsts = [next(schedule(sections.THROUGHPUT, number, False))[0].system for number in range(3)]
        self.assertCountEqual(firsts, sections.SYSTEMS)

    def test_the_builds_are_adjacent_and_swap_places(self):
        orders = [[setup for setup, _ in schedule(sections.THROUGHPUT, number, True)] for number in range(4)]
        self.assertEqual([order.index(Setup().old()) - order.index(Setup()) for order in orders], [1, -1, 1, -1])


class ReportTest(unittest.TestCase):
    def test_throughput_row(self):
        row = "| 1 × 1 | 600/s, 600 ms | 1,000/s, 1,000 ms | 60% | 200/s, 200 ms | 3.00× |"
        self.assertIn(row, sections.throughput(throughput_results()))

    def test_tables_are_rectangular(self):
        for name, section in sections.SECTIONS.items():
            blocks = section.render({case: rounds(1, 2) for case in section.cases}).split("\n\n")
            widths = [{line.count("|") for line in block.splitlines()} for block in blocks if block.startswith("|")]
            self.assertEqual({len(table) for table in widths}, {1}, name)

    def test_the_comparison_has_only_what_both_builds_ran(self):
        text = sections.comparison(throughput_results() | {NEW.old(): rounds(300)}, sections.THROUGHPUT)
        self.assertEqual([line for line in text.splitlines() if "Messages/s" in line],
                         ["| 1 × 1 | Messages/s | 600 | 300 | 2.00× |"])

    def test_bars_are_proportional_to_the_rates(self):
        _card, *bars = ElementTree.fromstring(chart.chart(throughput_results())).findall("{*}rect")
        self.assertEqual([float(bar.get("width")) / chart.BAR_WIDTH_MAX for bar in bars], [0.6, 1, 0.2] * 3)
