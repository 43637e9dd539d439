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
import pickle
import socket
import sys
import threading
import time
import traceback
import types
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from typing import Any

from _squall_values import (
    FIRST_MICROS,
    LAST_MICROS,
    MAX_INT,
    MIN_INT,
    decoder,
    encoder,
    from_micros,
    from_numpy,
    to_json,
    to_timestamp,
)

Row = dict[str, Any]

MAX_REASON = 4000
# The most values that one input row may produce, and the number after which a reply ends.
MAX_VALUES, REPLY_VALUES = 1_000_000, 100_000
MAX_STATE_BYTES = 16 << 20
# A source sends its rows once it has this many, or after this many seconds.
SOURCE_ROWS, SOURCE_DELAY = 1000, 0.005
# A pickle names a class with this opcode, or in older protocols with two lines of text. Searching for an int is several
# times faster than searching for a bytes object.
STACK_GLOBAL, NEWLINE = 0x93, 0x0A
# The classes that state can hold by default. They are stable, and creating them has no side effects.
PLAIN_CLASSES = {
    "builtins": {"bytearray", "complex", "dict", "float", "frozenset", "int", "list", "range", "set", "str"},
    "collections": {"Counter", "OrderedDict", "defaultdict", "deque"},
    "datetime": {"date", "datetime", "time", "timedelta", "timezone"},
    "decimal": {"Decimal"},
    "fractions": {"Fraction"},
}


class UsageError(Exception):
    """A mistake in how the script uses Squall. Its message needs no traceback."""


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


def describe(error: BaseException) -> str:
    """Return the error's last line, followed by the frames of the user's code."""
    if isinstance(error, UsageError):
        return str(error)[:MAX_REASON]
    frames = [
        frame
        for frame in traceback.extract_tb(error.__traceback__)
        if not frame.filename.startswith(("<squall>", "<string>", "<frozen "))
    ]
    summary = "".join(traceback.format_exception_only(type(error), error)).rstrip()
    lines = [f"SyntaxError: {error}" if isinstance(error, SyntaxError) else summary[: MAX_REASON // 2]]
    if frames:
        lines += ["Traceback (most recent call last):", "".join(traceback.format_list(frames[-10:])).rstrip()]
    return "\n".join(lines)[:MAX_REASON]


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
            plain = from_numpy(value)
            return None if plain is None else self.encoders[name](plain)
        except (TypeError, ValueError, OverflowError) as error:
            cause = error if isinstance(error, ValueError) else f"it is a {type(value).__name__}"
            raise UsageError(f"the field `{name}` must have type {kind}, but {cause}") from None

    def add(self, result: Any) -> int:
        """Add the rows of a function's result, and return their number."""
        if result is None:
            return 0
        if isinstance(result, Mapping):
            self.add_row(result)
            return 1
        if isinstance(result, (str, bytes)) or not isinstance(result, Iterable):
            raise UsageError(f"the function returned a {type(result).__name__}; return a dict, a list of dicts or None")
        count, limit = 0, len(self.values) + MAX_VALUES
        for row in result:
            if type(row) is not dict and not isinstance(row, Mapping):
                raise UsageError(f"the function returned a {type(row).__name__} as a row; each row must be a dict")
            self.add_row(row)
            count += 1
            if len(self.values) > limit:
                raise UsageError(f"the function returned more than {MAX_VALUES} values for one row")
        return count


class PlainUnpickler(pickle.Unpickler):
    """Loads state without running any code that it names."""

    def find_class(self, module: str, name: str) -> Any:
        if name not in PLAIN_CLASSES.get(module, ()):
            advice = "convert it to plain values, or set pickle = true"
            raise UsageError(f"the state holds a {module}.{name}; {advice}")
        return super().find_class(module, name)


class Timers:
    """Implements `squall.Timers`."""

    def __init__(self) -> None:
        self.now: datetime | None = None
        self.ended = False
        self.key = 0
        self.changes: list[Any] = []

    def change(self, at: datetime, is_set: bool) -> None:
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
        # Replying well before the timeout shows that a slow function is not hung.
        self.budget = min(1.0, spec["timeout"] / 10)
        self.timers = Timers()
        self.on_timer = None
        self.function = target
        if spec["sql"]:
            self.function = as_sql_function(spec, target)
        elif inspect.isclass(target):
            instance = target()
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

    def decode(self, row: Row) -> None:
        for name, decode in self.decoders:
            value = row.get(name)
            if value is not None:
                row[name] = decode(value)

    def load(self, pickled: bytes) -> Row:
        if not pickled:
            return {}
        # Creating an unpickler costs more than loading a small state, so it is skipped if no class can be named.
        is_allowed = self.allows_classes or (STACK_GLOBAL not in pickled and pickled.count(NEWLINE) < 2)
        state: Row = pickle.loads(pickled) if is_allowed else PlainUnpickler(io.BytesIO(pickled)).load()
        return state

    def save(self, state: Row) -> bytes:
        if not state:
            return b""
        pickled = pickle.dumps(state, 4)
        if len(pickled) > MAX_STATE_BYTES:
            raise UsageError(f"the key's state is larger than {MAX_STATE_BYTES >> 20} MiB")
        if not self.allows_classes and STACK_GLOBAL in pickled:
            self.load(pickled)
        return pickled

    def run_rows(self, rows: list[Row]) -> Any:
        """Call a function without state for each row."""
        function, output, add_row, decoders = self.function, self.output, self.output.add_row, self.decoders
        values, clock = output.values, time.monotonic
        counts: list[int | str] = []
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
                counts.append(describe(error))
                del values[mark:]
            mark = len(values)
            if mark > REPLY_VALUES or clock() > deadline:
                break
        return [counts, values, [], []]

    def run_keyed(self, rows: list[Row], slots: list[int], saved: list[bytes], now: int | None, at: int | None) -> Any:
        """Call the function for each row, or `on_timer` for the one key in `rows` if `at` is set."""
        function, output, timers, on_timer = self.function, self.output, self.timers, self.on_timer
        values, add_row, changes, clock = output.values, output.add_row, timers.changes, time.monotonic
        counts: list[int | str] = []
        states: list[Row | None] = [None] * len(saved)
        changed: list[bytes | None] = [None] * len(saved)
        timers.now = None if now is None else from_micros(min(max(now, FIRST_MICROS), LAST_MICROS))
        timers.ended = now == MAX_INT
        deadline, mark = clock() + self.budget, 0
        for row, slot in zip(rows, slots):
            state = states[slot]
            if state is None:
                state = states[slot] = self.restore(saved[slot])
            timers.key, timer_mark = slot, len(changes)
            count: int | str
            try:
                if self.decoders:
                    self.decode(row)
                if at is not None:
                    # The script may have lost its `on_timer` in an update.
                    result = on_timer and on_timer(row, from_micros(at), state, timers)
                else:
                    result = function(row, state, timers) if on_timer else function(row, state)
                if type(result) is dict:
                    add_row(result)
                    count = 1
                else:
                    count = output.add(result)
                saved[slot] = changed[slot] = self.save(state)
            except MemoryError:
                raise
            except Exception as error:  # noqa: BLE001
                count = describe(error)
                del values[mark:], changes[timer_mark:]
                states[slot] = None
            counts.append(count)
            mark = len(values)
            if mark > REPLY_VALUES or clock() > deadline:
                break
        return [counts, values, changed, changes]

    def restore(self, pickled: bytes) -> Row:
        """Load a key's state. A failure is not the fault of a row, so it stops the bolt."""
        try:
            return self.load(pickled)
        except MemoryError:
            raise
        except Exception as error:
            advice = "restore the classes and the option `pickle` of the script that saved it"
            raise UsageError(f"cannot load a key's state; {advice}: {describe(error)}") from error

    def run_columns(self, rows: list[Row]) -> Any:
        counts: list[int | str] = []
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

    def call_columns(self, rows: list[Row], counts: list[int | str], deadline: float) -> None:
        """Call a batch function. If it raises, halve the batch until the rows at fault are found."""
        try:
            result = self.function({name: [row[name] for row in rows] for name in rows[0]})
            if not hasattr(result, "keys"):
                raise UsageError(f"the function returned a {type(result).__name__}; return a dict of columns")
            columns = {name: list(from_numpy(result[name])) for name in self.output.types if name in result}
            for name, column in columns.items():
                if len(column) != len(rows):
                    raise UsageError(f"the column `{name}` must have one value for each row, but has {len(column)}")
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001
            if len(rows) == 1:
                counts.append(describe(error))
                return
            middle, before = len(rows) // 2, len(counts)
            self.call_columns(rows[:middle], counts, deadline)
            if len(counts) == before + middle and time.monotonic() < deadline:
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

    def serve(self, channel: Channel, takes_columns: bool) -> None:
        run_stateless = self.run_columns if takes_columns else self.run_rows
        while True:
            request = channel.receive()
            # Only a bolt with a key gets the numbers of its rows' keys.
            channel.send(self.run_keyed(*request) if request[1] else run_stateless(request[0]))
            self.output.values.clear()
            self.timers.changes.clear()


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
            if not isinstance(row, Mapping):
                raise UsageError(f"the generator yielded a {type(row).__name__} as a row; each row must be a dict")
            self.output.add_row(row)
        except UsageError as error:
            return {"row": repr(row), "reason": describe(error)}
        return self.output.values

    def serve(self, channel: Channel) -> None:
        items = self.function(channel.receive())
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
    function = target() if inspect.isclass(target) else target
    if not callable(function):
        raise UsageError(f"the class {spec['function']} needs a method `__call__`")
    check_signature(function, spec["function"], [kind for _, kind in spec["input"]], "; correct it or `args`")
    name = spec["output"][0][0]
    return lambda row: {name: function(*row.values())}


def with_lists(value: Any) -> Any:
    """Replace tuples with lists, as JSON does."""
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
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise UsageError(f"{name} must not be async; call asyncio.run inside it")
    try:
        inspect.signature(function).bind(*arguments)
    except TypeError:
        raise UsageError(f"{name} must take the arguments ({', '.join(arguments)}){hint}") from None
    except ValueError:
        # Some built-in functions have no signature to check.
        return


def load_target(script: str, source: bytes, function: str) -> Any:
    """Run `source` as the module at the path `script`, and return its function or class."""
    folder, file = os.path.split(script)
    name = file.removesuffix(".py").replace(".", "_")
    if name in sys.modules:
        name = f"_script_{name}"
    sys.path.insert(0, folder)
    sys.argv = [script]
    loader = importlib.machinery.SourceFileLoader(name, script)
    module_spec = importlib.util.spec_from_file_location(name, script, loader=loader)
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
    package = sys.modules["squall"] = types.ModuleType("squall")
    exec(spec["package"], vars(package))  # noqa: S102
    try:
        target = load_target(os.fsdecode(spec["script"]), spec["source"], spec["function"])
        component = Source(spec, target) if spec["mode"] == "source" else Bolt(spec, target)
        channel.send([])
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
