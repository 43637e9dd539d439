"""A Python bolt with timers on the wall clock."""

from datetime import timedelta


class Reminder:
    def process(self, row, state, timers):
        if row["id"] < 4:
            state["device"] = row["device"]
            timers.set(timers.now + timedelta(hours=1))

    def on_timer(self, key, at, state, timers):
        return {"id": key["id"], "device": state.pop("device")}
