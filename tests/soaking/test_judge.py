"""The judge's rules accept what is allowed, and notice what is not."""

import itertools
import random
import unittest

from . import plan, rounds, rules, run
from .intent import SITES, Fate, Intent
from .rules import Page, Report, Sight
from .stack import Stack

DOWN = Sight(None, [], False)


def serving(version: int, secret: str = "s0") -> Sight:
    return Sight(Page(version, str(version), secret, "l0", "run"), Stack().containers(), True)


def everywhere(sight: Sight) -> dict[str, Sight]:
    return dict.fromkeys(SITES, sight)


def running(version: int) -> Report:
    return Report(version, "RUNNING", True)


HELD = Report(2, "ERROR", False, {"held/shop"})


class Rules(unittest.TestCase):
    def setUp(self) -> None:
        self.intent = Intent()
        self.deploy(1)
        self.intent.confirm_version()

    def deploy(self, version: int, flaw: str = "good", fate: Fate = Fate.ACCEPTED) -> None:
        self.intent.stacks[version] = Stack(version, flaw=flaw)
        self.intent.deploy(fate, version)

    def unrest(self, sights: dict[str, Sight], report: Report) -> str:
        return rules.unrest(self.intent, sights, report)

    def test_a_rollback_keeps_the_secret_and_the_start(self) -> None:
        self.intent.secret.ask(Fate.ACCEPTED, "s1")
        self.deploy(2)
        self.intent.roll_back(Fate.ACCEPTED)
        self.assertEqual(self.unrest(everywhere(serving(1, "s1")), running(1)), "")
        self.assertIn("secret s0", self.unrest(everywhere(serving(1)), running(1)))
        self.assertIn("version 2", self.unrest(everywhere(serving(2, "s1")), running(2)))
        self.assertIn("does not serve", self.unrest(everywhere(DOWN), Report(1, "STOPPED", True)))

    def test_a_rollback_passes_over_no_version_that_has_run(self) -> None:
        self.deploy(2)
        self.intent.confirm_version()
        self.deploy(3)
        self.deploy(4)
        self.intent.roll_back(Fate.ACCEPTED)
        self.assertEqual(self.intent.version.values, {2, 3})

    def test_after_a_lost_answer_all_agree_on_one_outcome(self) -> None:
        self.deploy(2, fate=Fate.UNKNOWN)
        for version in 1, 2:
            self.assertEqual(self.unrest(everywhere(serving(version)), running(version)), "")
        self.assertIn("differ", self.unrest(everywhere(serving(1)) | {"b": serving(2)}, running(2)))
        self.assertIn("names version 2", self.unrest(everywhere(serving(1)), running(2)))

    def test_a_good_update_must_not_fail(self) -> None:
        self.deploy(2)
        self.assertIn("nothing that was asked for can fail", self.unrest(everywhere(serving(1)), HELD))

    def test_a_failed_update_falls_back_and_is_reported(self) -> None:
        self.deploy(2, "crash")
        self.assertEqual(self.unrest(everywhere(serving(1)), HELD), "")
        self.assertIn("reports no failure", self.unrest(everywhere(serving(1)), running(1)))
        self.assertIn("does not serve", self.unrest(everywhere(serving(1)) | {"a": DOWN}, HELD))

    def test_a_paused_failure_may_stay_but_is_reported_and_obeys_a_stop(self) -> None:
        self.intent.keeps_failed_updates = True
        self.deploy(2, "crash")
        self.assertEqual(self.unrest(everywhere(serving(1)) | {"a": DOWN}, HELD), "")
        self.assertIn("reports no failure", self.unrest(everywhere(serving(1)), running(1)))
        self.intent.started["a"].ask(Fate.ACCEPTED, False)
        self.assertIn("should be stopped", self.unrest(everywhere(serving(1)), HELD))

    def test_a_stopped_site_runs_nothing(self) -> None:
        self.intent.started["a"].ask(Fate.ACCEPTED, False)
        self.assertEqual(self.unrest(everywhere(serving(1)) | {"a": DOWN}, running(1)), "")
        self.assertIn("should be stopped", self.unrest(everywhere(serving(1)) | {"a": Sight(None, ["worker"], False)}, running(1)))

    def test_alerts_follow_the_status(self) -> None:
        self.assertEqual(rules.false_alerts(HELD, {"update/shop"}, set()), "")
        self.assertIn("no alert", rules.false_alerts(HELD, {"lost"}, set()))
        self.assertIn("still fire", rules.false_alerts(running(1), {"lost"}, set()))

    def test_a_store_has_all_numbers_and_one_writer(self) -> None:
        text = "<aaaaaaaa 1>\n<aaaaaaaa 2<bbbbbbbb 3>\n"
        self.assertEqual(rules.missing({1, 3}, text) + rules.second_writer(text), "")
        self.assertIn("from 2 to 2", rules.missing({1, 2}, text))
        self.assertIn("aaaaaaaa wrote after", rules.second_writer(text + "<aaaaaaaa 0>\n"))

    def test_a_copy_on_standby_runs_only_while_it_is_ready(self) -> None:
        self.assertTrue(rules.is_said_to_run({"phase": "STOPPING", "still_ready": True}))
        self.assertFalse(rules.is_said_to_run({"phase": "STOPPING", "still_ready": False}))

    def test_a_seed_repeats_its_steps(self) -> None:
        self.assertTrue(rounds.STEP_MODULES)
        steps = plan.draw_round(random.Random(1))
        self.assertEqual(steps, plan.draw_round(random.Random(1)))
        for text in steps:
            plan.action_of(text)

    def test_extra_steps_change_no_other_step_and_no_odd_seed(self) -> None:
        for seed in 2, 35, 221:
            dice = random.Random(seed)
            plain = [plan.draw_round(dice) for _ in range(20)]
            drawn = list(itertools.islice(run.draw_rounds(seed, []), 20))
            extras = ("move:", "leave:", "prune", "canary:", "sale:", "late_crash", "pin:", "configure:", "drill:", "rehearse:")
            self.assertEqual([[text for text in steps if not text.startswith(extras)] for steps in drawn], plain)
            self.assertEqual(drawn == plain, seed != 2)

    def test_a_file_must_agree_with_the_end_of_its_configuration(self) -> None:
        for state, text, found in ("SUCCEEDED", "configured", "new"), ("FAILED", "configured, but job", "new"), ("FAILED", "reverted", rules.ORIGINAL):
            self.assertEqual(rules.misconfiguration(state, text, found, "new"), "")
            for wrong in {"new", rules.ORIGINAL, ""} - {found}:
                self.assertIn("but the file has", rules.misconfiguration(state, text, wrong, "new"))
        self.assertIn("SUCCEEDED", rules.misconfiguration("SUCCEEDED", "configured", "new", None))

    def test_a_restart_must_reach_its_sites(self) -> None:
        self.intent.restarted_runs.add("run")
        self.assertIn("restart has not reached", self.unrest(everywhere(serving(1)), running(1)))

    def test_a_fault_does_not_excuse_a_site_that_stays_down(self) -> None:
        self.intent.is_harmed = True
        self.intent.without_fallback.add("a")
        self.assertIn("does not serve", self.unrest(everywhere(serving(1)) | {"a": DOWN}, HELD))
