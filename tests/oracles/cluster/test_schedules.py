"""Checks `golden/schedules.json` against cronsim, which follows Debian's cron.

The scheduler's unit tests replay these months, which span daylight saving transitions.
"""

import json
from datetime import UTC, datetime, timedelta
from itertools import takewhile
from zoneinfo import ZoneInfo, reset_tzpath

from cronsim import CronSim

from support.workspace import (
    REPOSITORY,
)

FILE = REPOSITORY / "golden/schedules.json"
DAYS = 31
# Each zone changes its clocks in both months: at 2:00, at midnight, or by half an hour.
MONTHS = {
    "Europe/Paris": ["2026-03-15", "2026-10-10"],
    "America/New_York": ["2026-02-20", "2026-10-20"],
    "America/Santiago": ["2026-03-20", "2026-08-25"],
    "Australia/Lord_Howe": ["2026-03-20", "2026-09-20"],
}
PATTERNS = [
    *["0 6 * * *", "30 2 * * *", "0 0 * * *", "30 23 * * *", "15 1,2,3 * * SUN"],
    *["*/20 1-3 * * 0", "0 * * * SAT,SUN", "10 */2 * * 6-7"],
    *["0 9 L * *", "0 12 13 * FRI", "0 8 * * 1#1"],
]


def times(pattern, zone, start, end):
    minute, hour = pattern.split()[:2]
    if "*" not in minute + hour:
        return takewhile(
            lambda time: time <= end,
            (time.astimezone(UTC) for time in CronSim(pattern, start.astimezone(zone))),
        )
    # These patterns follow the clock. With a zone, cronsim loses times after a change at midnight or by half an hour, so it gets none.
    on_the_wall = lambda time: time.astimezone(zone).replace(tzinfo=None)
    shown = set(
        takewhile(
            lambda time: time <= on_the_wall(end), CronSim(pattern, on_the_wall(start))
        )
    )
    minutes = (
        start + timedelta(minutes=passed) for passed in range(1, DAYS * 24 * 60 + 1)
    )
    return (time for time in minutes if on_the_wall(time) in shown)


def case(pattern, zone, first_day):
    start = datetime.fromisoformat(first_day).replace(tzinfo=UTC)
    minutes = [
        (time - start) // timedelta(minutes=1)
        for time in times(pattern, ZoneInfo(zone), start, start + timedelta(days=DAYS))
    ]
    return {
        "pattern": pattern,
        "zone": zone,
        "start": int(start.timestamp()),
        "days": DAYS,
        "minutes": minutes,
    }


def test_golden_times_match_cronsim(pytestconfig):
    # Use the locked `tzdata` package instead of the system's time zones.
    reset_tzpath([])
    cases = [
        case(pattern, zone, day)
        for zone, days in MONTHS.items()
        for day in days
        for pattern in PATTERNS
    ]
    text = (
        "[\n"
        + ",\n".join(json.dumps(one, separators=(",", ":")) for one in cases)
        + "\n]\n"
    )

    if pytestconfig.option.update:
        FILE.write_text(text)
    assert FILE.read_text() == text, "run with --update to accept the new times"
