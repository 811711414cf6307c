"""Scheduled tasks on a cluster that has them from its first rollout on. test_bare_schedule.py has three controllers."""

from tests.support.nodes.schedules import assert_tasks_start, scheduled_site
from tests.support.nodes.variants import SHORT_REHEARSAL, UNREHEARSED, variant


def test_tasks_start_from_their_schedules(bare, code_blocks):
    with scheduled_site(variant(bare, UNREHEARSED, SHORT_REHEARSAL, controllers=1)) as site:
        assert_tasks_start(site, code_blocks)
