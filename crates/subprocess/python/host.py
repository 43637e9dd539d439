"""Runs a user's Python function for Squall.

Squall embeds this program, and starts it with a socket as its standard input. Each message is a 32-bit length followed
by a value in `marshal` format. The first describes the component. A reply that is only a string reports an error.
"""

from __future__ import annotations

import contextlib
import difflib
import importlib.machinery
import importlib.util
import inspect
import io
import linecache
import marshal
import os
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from typing import Any, Union

from _squall_async import instantiate, is_async, iterate, resolve, run_groups, wait
from _squall_columns import match_columns
from _squall_errors import UsageError, describe, failure
from _squall_sites import watch
from _squall_state import load, save
from _squall_values import (
    FIRST_MICROS,
    LAST_MICROS,
    MAX_INT,
    MIN_INT,
    decoder,
    encode,
    encoder,
    from_micros,
    from_numpy,
    is_pandas,
    to_json,
    to_row,
    to_timestamp,
)

Row = dict[str, Any]
# A row's entry in a reply: the number of its output rows, the result of `failure`, or `None` if it was not processed.
Count = Union[int, str, list[Union[str, bytes]], None]

# The most values that one input row may produce, and the number after which a reply ends.
MAX_VALUES, REPLY_VALUES = 1_000_000, 100_000
# A source sends its rows once it has this many, or after this many seconds.
SOURCE_ROWS, SOURCE_DELAY = 1000, 0.005


class Channel:
    """The socket to Squall."""

    def __init__(self) -> None:
        self.socket = socket.socket(fileno=os.dup(0))
        self.reader = self.socket.makefile("rb")
        null, own = os.open(os.devnull, os.O_RDWR), self.socket.fileno()
        os.dup2(null, 0)
        # Squall learns of this process's death when the socket closes, so forked workers must not keep it open.
        os.register_at_fork(after_in_child=lambda: os.dup2(null, own))

    def receive(self) -> Any:
        """Return the next message, or exit if Squall has closed the socket."""
        length = int.from_bytes(self.reader.read(4), "little")
        data = self.reader.read(length)
        if length == 0 or len(data) < length:
            sys.exit(0)
        return marshal.loads(data)

    def send(self, message: Any) -> None:
        """Send a message, or exit if Squall has closed the socket."""
        data = marshal.dumps(message, 2)
        try:
            self.socket.sendall(len(data).to_bytes(4, "little") + data)
        except OSError:
            os._exit(0)


class Output:
    """Checks the rows that a function returns, and collects their values."""

    def __init__(self, fields: list[list[str]]) -> None:
        self.types = {field[0]: field[1] for field in fields}
        self.encoders = {name: encoder(kind)[1] for name, kind in fields}
        self.values: list[Any] = []
        self.add_row = self.compile_add_row()

    def compile_add_row(self) -> Callable[[Mapping[str, Any]], None]:
        """Return a function that adds one row. A loop over the fields would take about twice as long."""
        scope: Row = {"output": self}
        reads, checks, values = "", "", ""
        for n, (name, kind) in enumerate(self.types.items()):
            # Names are passed as variables, so that no text from the pipeline becomes code.
            plain = encoder(kind)[0]
            scope |= {f"name{n}": name, f"plain{n}": plain}
            too_large = f" or not {MIN_INT} <= v{n} <= {MAX_INT}" if plain is int else ""
            reads += f"v{n} = row[name{n}]; "
            checks += f" if type(v{n}) is not plain{n}{too_large}: v{n} = output.convert(name{n}, v{n})\n"
            values += f"v{n}, "
        code = f"def add_row(row):\n try: {reads}pass\n except KeyError: raise output.missing_field(row) from None\n"
        exec(compile(f"{code}{checks} output.values += ({values})", "<squall>", "exec"), scope)  # noqa: S102
        add_row: Callable[[Mapping[str, Any]], None] = scope["add_row"]
        return add_row

    def missing_field(self, row: Mapping[str, Any]) -> UsageError:
        name = next((name for name in self.types if name not in row), None)
        return UsageError(f"the returned row has no field `{name}`; it has {', '.join(map(str, row)) or 'none'}")

    def convert(self, name: str, value: Any) -> Any:
        if value is None:
            return None
        kind = self.types[name]
        try:
            return encode(self.encoders[name], value)
        except (TypeError, ValueError, OverflowError) as error:
            cause = error if isinstance(error, ValueError) else f"it is a {type(value).__name__}"
            raise UsageError(f"the field `{name}` must have type {kind}, but {cause}") from None

    def add(self, result: Any) -> int:
        """Add the rows of a function's result, and return their number."""
        if result is None:
            return 0
        if isinstance(result, Mapping) or is_pandas(result, "Series"):
            self.add_row(to_row(result))
            return 1
        if is_pandas(result, "DataFrame"):
            result = from_numpy(result)
        if isinstance(result, (str, bytes)) or not isinstance(result, Iterable):
            raise UsageError(f"the function returned a {type(result).__name__}; return a dict, a list of dicts or None")
        count, limit = 0, len(self.values) + MAX_VALUES
        for row in result:
            if type(row) is not dict and not isinstance(row := to_row(row), Mapping):
                raise UsageError(f"the function returned a {type(row).__name__} as a row; each row must be a dict")
            self.add_row(row)
            count += 1
            if len(self.values) > limit:
                raise UsageError(f"the function returned more than {MAX_VALUES} values for one row")
        return count


class Timers:
    """Implements `squall.Timers`."""

    def __init__(self, now: int | None, key: int = 0) -> None:
        self.now = None if now is None else from_micros(min(max(now, FIRST_MICROS), LAST_MICROS))
        self.ended = now == MAX_INT
        self.key = key
        self.changes: list[Any] = []

    def change(self, at: datetime, is_set: bool) -> None:
        at = from_numpy(at)
        if not isinstance(at, datetime) or at.utcoffset() is None:
            raise UsageError("a timer's time must be a datetime with a time zone")
        self.changes += (self.key, to_timestamp(at), is_set)

    def set(self, at: datetime) -> None:
        self.change(at, True)

    def cancel(self, at: datetime) -> None:
        self.change(at, False)


class Bolt:
    """Answers batches of rows."""

    def __init__(self, spec: Row, target: Any) -> None:
        self.decoders = [(name, decode) for name, kind in spec["input"] if (decode := decoder(kind))]
        self.output = Output(spec["output"])
        self.allows_classes = spec["classes"]
        # Replying well before the timeout shows that a slow function is not hung. Each reply waits for the slowest of
        # the last calls, so frequent replies would leave the other workers idle.
        self.budget = min(3.0, spec["timeout"] / 10)
        self.concurrency = spec["concurrency"]
        # Whether the current request holds rows after transient errors.
        self.holds = True
        self.on_timer = None
        self.function = target
        if spec["sql"]:
            self.function = as_sql_function(spec, target)
        elif inspect.isclass(target):
            instance = instantiate(target)
            if not hasattr(instance, "process"):
                raise UsageError(f"the class {spec['function']} needs a method `process`")
            self.function, self.on_timer = instance.process, getattr(instance, "on_timer", None)
        if self.on_timer and not spec["keyed"]:
            raise UsageError("a class with `on_timer` needs a `key` in the pipeline")
        arguments = ["columns" if spec["mode"] == "columns" else "row"]
        arguments += ["state"] if spec["keyed"] else []
        arguments += ["timers"] if self.on_timer else []
        hint = "" if spec["keyed"] else "; it gets a state only if the bolt has a `key`"
        check_signature(self.function, spec["function"], arguments, hint)
        if self.on_timer:
            check_signature(self.on_timer, "on_timer", ["key", "at", "state", "timers"])
        self.is_async = is_async(self.function) or is_async(self.on_timer)

    def decode(self, row: Row) -> None:
        for name, decode in self.decoders:
            value = row.get(name)
            if value is not None:
                row[name] = decode(value)

    def run_rows(self, rows: list[Row]) -> Any:
        """Call a function without state for each row."""
        function, output, add_row, decoders = self.function, self.output, self.output.add_row, self.decoders
        values, clock = output.values, time.monotonic
        counts: list[Count] = []
        deadline, mark = clock() + self.budget, 0
        for row in rows:
            try:
                if decoders:
                    self.decode(row)
                result = function(row)
                if type(result) is dict:
                    add_row(result)
                    counts.append(1)
                else:
                    counts.append(output.add(result))
            except MemoryError:
                raise
            except Exception as error:  # noqa: BLE001
                counts.append(failure(error, self.holds))
                del values[mark:]
                if type(counts[-1]) is list:
                    break
            mark = len(values)
            if mark > REPLY_VALUES or clock() > deadline:
                break
        return [counts, values, [], []]

    def run_keyed(self, rows: list[Row], slots: list[int], saved: list[bytes], now: int | None, at: int | None) -> Any:
        """Call the function for each row, or `on_timer` for the one key in `rows` if `at` is set."""
        function, output, timers = self.function, self.output, Timers(now)
        allows_classes = self.allows_classes
        needs_timers = at is not None or self.on_timer is not None
        values, add_row, changes, clock = output.values, output.add_row, timers.changes, time.monotonic
        counts: list[Count] = []
        states: list[Row | None] = [None] * len(saved)
        changed: list[bytes | None] = [None] * len(saved)
        deadline, mark = clock() + self.budget, 0
        for row, slot in zip(rows, slots):
            state = states[slot]
            if state is None:
                state = states[slot] = load(saved[slot], allows_classes)
            timers.key, timer_mark = slot, len(changes)
            count: Count
            try:
                if self.decoders:
                    self.decode(row)
                result = self.call_keyed(row, state, timers, at) if needs_timers else function(row, state)
                if type(result) is dict:
                    add_row(result)
                    count = 1
                else:
                    count = output.add(result)
                saved[slot] = changed[slot] = save(state, allows_classes)
            except MemoryError:
                raise
            except Exception as error:  # noqa: BLE001
                count = failure(error, self.holds)
                del values[mark:], changes[timer_mark:]
                states[slot] = None
            counts.append(count)
            mark = len(values)
            if type(count) is list or mark > REPLY_VALUES or clock() > deadline:
                break
        return [counts, values, changed, changes]

    def run_async(self, rows: list[Row], slots: list[int], saved: list[bytes], now: int | None, at: int | None) -> Any:
        """Call an async function for several rows at once. The rows of one key are called in order."""
        from asyncio import CancelledError

        counts: list[Count] = [None] * len(rows)
        outputs: list[list[Any]] = [[] for _ in rows]
        changed: list[bytes | None] = [None] * len(saved)
        changes: list[Any] = []
        deadline = time.monotonic() + self.budget
        total = 0

        async def call(index: int) -> bool:
            nonlocal total
            row = rows[index]
            timers = Timers(now, slots[index] if slots else 0)
            state = load(saved[timers.key], self.allows_classes) if slots else {}
            try:
                self.decode(row)
                result = self.call_keyed(row, state, timers, at) if slots else self.function(row)
                result = await resolve(result, MAX_VALUES // len(self.output.types))

                # No other call runs between here and the return.
                self.output.values = []
                counts[index] = self.output.add(result)
                if slots:
                    saved[timers.key] = changed[timers.key] = save(state, self.allows_classes)
            except MemoryError:
                raise
            except (Exception, CancelledError) as error:  # noqa: BLE001
                counts[index] = failure(error, self.holds)
            else:
                outputs[index] = self.output.values
                changes.extend(timers.changes)
                total += len(outputs[index])
            return type(counts[index]) is not list and total <= REPLY_VALUES and time.monotonic() <= deadline

        groups: dict[int, list[int]] = {}
        for index in range(len(rows)):
            groups.setdefault(slots[index] if slots else index, []).append(index)
        run_groups(list(groups.values()), self.concurrency, call)
        return [counts, [value for values in outputs for value in values], changed, changes]

    def call_keyed(self, row: Row, state: Row, timers: Timers, at: int | None) -> Any:
        if at is not None:
            # The script may have lost its `on_timer` in an update.
            return self.on_timer and self.on_timer(row, from_micros(at), state, timers)
        return self.function(row, state, timers) if self.on_timer else self.function(row, state)

    def run_columns(self, rows: list[Row]) -> Any:
        counts: list[Count] = []
        ready: list[Row] = []
        for row in rows:
            try:
                self.decode(row)
            except OverflowError as error:
                # The rows before this one are answered first, and Squall then sends the rest again.
                if not ready:
                    counts.append(describe(error))
                break
            ready.append(row)
        if ready:
            self.call_columns(ready, counts, time.monotonic() + self.budget)
        return [counts, self.output.values, [], []]

    def call_columns(self, rows: list[Row], counts: list[Count], deadline: float) -> None:
        """Call a batch function. If it raises, halve the batch until the rows at fault are found."""
        try:
            result = self.function({name: [row[name] for row in rows] for name in rows[0]})
            if self.is_async:
                result = wait(result)
            columns = match_columns(result, rows, self.output.types)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001
            if len(rows) == 1:
                counts.append(failure(error, self.holds))
                return
            columns = None

        # This is outside the handler, so that the halves' errors do not get this one as their context.
        if columns is None:
            middle, before = len(rows) // 2, len(counts)
            self.call_columns(rows[:middle], counts, deadline)
            if len(counts) == before + middle and type(counts[-1]) is not list and time.monotonic() < deadline:
                self.call_columns(rows[middle:], counts, deadline)
            return
        for name, column in columns.items():
            for row, value in zip(rows, column):
                row[name] = value
        values = self.output.values
        for row in rows:
            mark = len(values)
            try:
                self.output.add_row(row)
                counts.append(1)
            except UsageError as error:
                del values[mark:]
                counts.append(describe(error))

    def answer(self, request: list[Any], takes_columns: bool) -> Any:
        self.holds, rows, slots, *keyed = request
        if takes_columns:
            return self.run_columns(rows)
        if self.is_async:
            return self.run_async(rows, slots, *keyed)
        # Only a bolt with a key gets the numbers of its rows' keys.
        return self.run_keyed(rows, slots, *keyed) if slots else self.run_rows(rows)

    def probe(self, site: bytes, request: list[Any], takes_columns: bool) -> str:
        """Call the function for one row, and return whether it gets through the site at which another has failed."""
        with watch(site) as missed:
            count = self.answer(request, takes_columns)[0][0]
        if type(count) is int:
            return "bypassed" if missed else "passed"
        return "failed" if type(count) is list else "rejected"

    def serve(self, channel: Channel, takes_columns: bool) -> None:
        while True:
            request = channel.receive()
            if type(request[0]) is bytes:
                channel.send([self.probe(request[0], request[1], takes_columns)])
            else:
                channel.send(self.answer(request, takes_columns))
            self.output.values.clear()


class Source:
    """Sends the rows of a generator. A second thread sends those that wait while the generator blocks."""

    def __init__(self, spec: Row, target: Any) -> None:
        check_signature(target, spec["function"], ["position"])
        self.function = target
        self.output = Output(spec["output"])
        self.records: list[Any] = []
        self.positions: list[Any] = []
        self.lock = threading.Lock()
        self.has_rows = threading.Event()

    def send(self, channel: Channel, status: str) -> None:
        with self.lock:
            if self.records or status != "more":
                channel.send([self.records, self.positions, status])
                self.records, self.positions = [], []

    def send_waiting_rows(self, channel: Channel) -> None:
        while self.has_rows.wait():
            time.sleep(SOURCE_DELAY)
            self.has_rows.clear()
            self.send(channel, "more")

    def record(self, row: Any) -> Any:
        """Return the values of a row, or a dict that explains its rejection."""
        self.output.values = []
        try:
            if type(row) is not dict and not isinstance(row := to_row(row), Mapping):
                raise UsageError(f"the generator yielded a {type(row).__name__} as a row; each row must be a dict")
            self.output.add_row(row)
        except UsageError as error:
            return {"row": repr(row), "reason": describe(error)}
        return self.output.values

    def serve(self, channel: Channel) -> None:
        items = self.function(channel.receive())
        if inspect.isawaitable(items):
            items = wait(items)
        if inspect.isasyncgen(items):
            items = iterate(items)
        threading.Thread(target=self.send_waiting_rows, args=(channel,), daemon=True).start()
        try:
            for item in items:
                if item is None:
                    self.send(channel, "idle")
                    continue
                if not isinstance(item, tuple) or len(item) != 2:
                    raise UsageError("the generator must yield (row, position), or None while it has nothing to read")
                record, position = self.record(item[0]), to_position(item[1])
                with self.lock:
                    self.records.append(record)
                    self.positions.append(position)
                    count = len(self.records)
                if count >= SOURCE_ROWS:
                    self.send(channel, "more")
                elif count == 1:
                    self.has_rows.set()
        finally:
            self.send(channel, "more")
        self.send(channel, "finished")


def as_sql_function(spec: Row, target: Any) -> Any:
    """Return a function that passes a row's values, or a batch's columns, to `target` as arguments."""
    function = instantiate(target) if inspect.isclass(target) else target
    if not callable(function):
        raise UsageError(f"the class {spec['function']} needs a method `__call__`")
    check_signature(function, spec["function"], [kind for _, kind in spec["input"]], "; correct it or `args`")
    name = spec["output"][0][0]

    async def call(row: Row) -> Row:
        return {name: await function(*row.values())}

    return call if is_async(function) else lambda row: {name: function(*row.values())}


def with_lists(value: Any) -> Any:
    """Replace tuples and arrays with lists, as JSON does."""
    value = from_numpy(value)
    if isinstance(value, dict):
        return {key: with_lists(item) for key, item in value.items()}
    return [with_lists(item) for item in value] if isinstance(value, (tuple, list)) else value


def to_position(position: Any) -> Any:
    try:
        plain = to_json(position)
    except (TypeError, ValueError) as error:
        raise UsageError(f"a position must be a JSON value, but {error}") from None
    if plain != with_lists(position):
        raise UsageError(f"a position must be a JSON value with text keys, but {position!r} is not")
    return plain


def check_signature(function: Any, name: str, arguments: list[str], hint: str = "") -> None:
    try:
        inspect.signature(function).bind(*arguments)
    except TypeError:
        raise UsageError(f"{name} must take the arguments ({', '.join(arguments)}){hint}") from None
    except ValueError:
        # Some built-in functions have no signature to check.
        return


def skip_bytecode_in(folder: str) -> None:
    """Keep Python from caching the script's own modules. It still caches installed packages.

    A cache would litter the folder, and misses an edit that keeps a file's size and falls in the same second.
    """
    loader: Any = importlib.machinery.SourceFileLoader
    write = loader.set_data

    def set_data(self: Any, path: str, *args: Any, **options: Any) -> None:
        if not path.startswith(os.path.join(folder, "")) or "-packages/" in path:
            write(self, path, *args, **options)

    loader.set_data = set_data


def load_target(script: str, source: bytes, function: str) -> Any:
    """Run `source` as the module at the path `script`, and return its function or class."""
    folder, file = os.path.split(script)
    name = file.removesuffix(".py").replace(".", "_")
    if name in sys.modules:
        name = f"_script_{name}"
    sys.path.insert(0, folder)
    skip_bytecode_in(folder)
    sys.argv = [script]
    loader = importlib.machinery.SourceFileLoader(name, script)
    # The stub still demands `load_module`, which Python 3.15 has removed.
    module_spec = importlib.util.spec_from_file_location(name, script, loader=loader)  # type: ignore[arg-type]
    if module_spec is None:
        raise UsageError(f"cannot load {script}")
    module = sys.modules[name] = importlib.util.module_from_spec(module_spec)
    code = compile(source, script, "exec", dont_inherit=True)
    # Tracebacks must quote this version, even if the file has changed. An entry without a time is never reloaded.
    linecache.cache[script] = (len(source), None, list(io.StringIO(importlib.util.decode_source(source))), script)
    try:
        exec(code, vars(module))  # noqa: S102
    except ModuleNotFoundError as error:
        advice = "list its package in the script's `dependencies`, or its file in `files`"
        raise UsageError(f"{file} cannot import {error.name} with {sys.executable or 'python3'}; {advice}") from error
    target = getattr(module, function, None)
    if not callable(target):
        meant = difflib.get_close_matches(function, [key for key, value in vars(module).items() if callable(value)], 1)
        raise UsageError(f"{file} has no function {function}" + "".join(f"; did you mean {it}?" for it in meant))
    return target


def main() -> None:
    channel = Channel()
    spec = channel.receive()
    try:
        target = load_target(os.fsdecode(spec["script"]), spec["source"], spec["function"])
        component = Source(spec, target) if spec["mode"] == "source" else Bolt(spec, target)
        # The reply says whether this process overlaps the calls for several rows.
        channel.send([isinstance(component, Bolt) and component.is_async and spec["mode"] == "rows"])
        if isinstance(component, Source):
            component.serve(channel)
        else:
            component.serve(channel, spec["mode"] == "columns")
    except MemoryError:
        raise
    except Exception as error:  # noqa: BLE001
        channel.send(describe(error))
    finally:
        # The script's other threads could keep the process alive.
        with contextlib.suppress(OSError):
            channel.socket.shutdown(socket.SHUT_RDWR)


main()
