"""Converts between the types of an application and the values of JSON."""

import collections.abc
import dataclasses
import inspect
import json
import re
import types
import typing
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Annotated, Any, Generic, Literal, NewType, Union, get_args, get_origin, get_type_hints
from uuid import UUID

Decoder = Callable[[Any], Any]
Reader = Callable[[Any, Callable[[], str]], Any]


class Mismatch(ValueError):
    """A value does not have the type that its reader has declared."""

    def __init__(self, problem: str, path: str = "") -> None:
        super().__init__(problem, path)

    def at(self, step: str) -> "Mismatch":
        return Mismatch(self.args[0], step + self.args[1])

    def __str__(self) -> str:
        return f"{self.args[1].removeprefix('.') or 'the value'} {self.args[0]}"


def plain(value: Any) -> object:
    """Returns the JSON value for an object that `json` does not know."""
    if _is_model(type(value)):
        return value.model_dump(mode="json", round_trip=True, **({} if _reads_names(value) else {"by_alias": True}))
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, (date, time)):
        return value.isoformat()
    if isinstance(value, (UUID, Decimal)):
        return str(value)
    if isinstance(value, Enum):
        return value.value
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")


def reader(annotation: Any) -> Reader:
    """Returns the function for a whole payload or result. Raises `TypeError` if JSON cannot express the type.

    The function takes the value, and a way to get its JSON. The command line sends text that is not JSON as bytes, and
    other text as JSON, so either can be meant as a string. For any other type, no bytes at all are `null`.
    """
    decode = decoder(annotation, {})

    def read(value: Any, text: Callable[[], str]) -> Any:
        try:
            return decode(value)
        except Mismatch:
            if not isinstance(value, (bytes, str)) and _is_text(annotation):
                return text()
            if not isinstance(value, bytes):
                raise
        try:
            line = value.decode()
        except UnicodeDecodeError:
            raise Mismatch("is not text in UTF-8") from None
        try:
            return decode(line)
        except Mismatch as mismatch:
            with suppress(json.JSONDecodeError):
                return decode(json.loads(line or "null"))
            raise mismatch from None

    return read


def _is_text(annotation: Any) -> bool:
    return annotation is str or annotation == str | None


def _is_model(kind: object) -> bool:
    """Recognizes a model of Pydantic 2 without importing it."""
    return hasattr(kind, "model_validate_json") and hasattr(kind, "model_dump")


def _reads_names(model: Any) -> bool:
    """Since Pydantic 2.11, a field can be read by its name although it has an alias."""
    return "by_name" in model.model_validate_json.__code__.co_varnames


def decoder(annotation: Any, known: dict[object, Decoder]) -> Decoder:
    """Returns a function that converts a JSON value to the type, or raises `Mismatch`. `known` ends recursive types."""
    origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if annotation is Any or annotation is object or isinstance(annotation, typing.TypeVar):
        return lambda value: value
    if origin is Annotated or getattr(origin, "_name", None) in ("Required", "NotRequired", "ReadOnly"):
        return decoder(arguments[0], known)
    if isinstance(annotation, NewType):
        return decoder(annotation.__supertype__, known)
    if type(annotation).__name__ == "TypeAliasType":
        return _recursive(annotation, known, lambda: decoder(annotation.__value__, known))
    if origin in (Union, types.UnionType):
        return partial(_best_match, [decoder(argument, known) for argument in arguments])
    if origin is Literal:
        return partial(_choice, {_plain_choice(choice): choice for choice in arguments})
    if annotation is None or annotation is types.NoneType:
        return partial(_choice, {None: None})
    if origin in (list, collections.abc.Sequence, collections.abc.Iterable):
        return partial(_list, decoder(arguments[0] if arguments else Any, known))
    if origin is tuple:
        return _tuple_decoder(arguments or (Any, ...), known)
    if origin in (dict, collections.abc.Mapping):
        key, item = arguments or (Any, Any)
        return partial(_dict, reader(key), decoder(item, known))
    if not _is_model(origin) and (dataclasses.is_dataclass(origin) or hasattr(origin, "__required_keys__")):
        return _recursive(annotation, known, lambda: _record_decoder(origin, _hints(annotation), known))
    if isinstance(origin, type) and issubclass(origin, tuple) and hasattr(origin, "_fields"):
        return _recursive(annotation, known, lambda: _named_tuple_decoder(origin, _hints(annotation), known))
    return _class_decoder(origin)


def _class_decoder(kind: Any) -> Decoder:
    if kind in (str, int, bool, bytes):
        return partial(_exactly, kind)
    if kind is float:
        return lambda value: _parsed(float, float, value) if type(value) is int else _exactly(float, value)
    if kind in (datetime, date, time):
        return partial(_parsed, kind, lambda value: kind.fromisoformat(_for_python_3_10(_exactly(str, value))))
    if kind is UUID:
        return partial(_parsed, kind, lambda value: UUID(_exactly(str, value)))
    if kind is Decimal:
        return partial(_parsed, kind, lambda value: Decimal(str(value)))
    if isinstance(kind, type) and issubclass(kind, Enum):
        return partial(_parsed, kind, kind)
    if _is_model(kind):
        return partial(_model, kind)
    raise TypeError(
        f"a payload or result cannot have the type {getattr(kind, '__name__', kind)}; use the types of JSON, bytes, "
        "a dataclass, a TypedDict, a NamedTuple, a Pydantic model, datetime, date, time, UUID, Decimal or an Enum"
    )


def _for_python_3_10(moment: str) -> str:
    """That version knows neither the Z of RFC 3339, nor fractions of any length."""
    return re.sub(r"\.(\d+)", lambda fraction: f".{fraction[1]:0<6.6}", moment.upper().replace("Z", "+00:00"))


def _recursive(kind: object, known: dict[object, Decoder], create: Callable[[], Decoder]) -> Decoder:
    if kind not in known:
        known[kind] = lambda value: known[kind](value)
        known[kind] = create()
    return known[kind]


def _hints(annotation: Any) -> dict[str, Any]:
    """Returns the types of the fields of a class, with the arguments of `Box[int]` in the place of its variables."""
    kind = get_origin(annotation) or annotation
    variables = {it.__name__: it for base in kind.__mro__ for it in getattr(base, "__type_params__", ())}
    try:
        hints = get_type_hints(kind, localns=variables | {kind.__name__: kind}, include_extras=True)
    except NameError as error:
        raise TypeError(f"cannot resolve the fields of {kind.__name__}: {error}; import it at run time") from error
    bases = [it for it in vars(kind).get("__orig_bases__", ()) if get_origin(it) is not Generic]
    for base in filter(lambda it: hasattr(get_origin(it) or it, "__parameters__"), bases):
        hints |= {name: it for name, it in _hints(base).items() if name not in inspect.get_annotations(kind)}
    values = dict(zip(getattr(kind, "__parameters__", ()), get_args(annotation), strict=False))
    return {name: _substituted(hint, values) for name, hint in hints.items()}


def _substituted(hint: Any, values: dict[object, object]) -> Any:
    if isinstance(hint, typing.TypeVar):
        return values.get(hint, hint)
    variables = getattr(hint, "__parameters__", ())
    return hint[tuple(values.get(it, it) for it in variables)] if variables and get_origin(hint) else hint


def _named_tuple_decoder(kind: Any, hints: dict[str, Any], known: dict[object, Decoder]) -> Decoder:
    decode = _tuple_decoder(tuple(hints.get(name, Any) for name in kind._fields), known)
    return lambda value: kind(*decode(value))


def _record_decoder(kind: Any, hints: dict[str, Any], known: dict[object, Decoder]) -> Decoder:
    """Ignores unknown fields, so that a producer can add one before its workers know it."""
    if dataclasses.is_dataclass(kind):
        fields, missing = [field for field in dataclasses.fields(kind) if field.init], dataclasses.MISSING
        hints = {field.name: hints[field.name] for field in fields}
        required = {field.name for field in fields if field.default is missing and field.default_factory is missing}
    else:
        # With postponed annotations, the class does not know which keys are marked.
        marks = {name: getattr(get_origin(hint), "_name", None) for name, hint in hints.items()}
        is_default = {name: name in kind.__required_keys__ and mark != "NotRequired" for name, mark in marks.items()}
        required = {name for name, mark in marks.items() if is_default[name] or mark == "Required"}
    decoders = {name: decoder(hint, known) for name, hint in hints.items()}

    def decode(value: Any) -> Any:
        if absent := sorted(required - _exactly(dict, value).keys()):
            raise Mismatch("is missing", f".{absent[0]}")
        fields = {name: _at(f".{name}", decoders[name], item) for name, item in value.items() if name in decoders}
        try:
            return kind(**fields)
        except (TypeError, ValueError) as error:
            raise Mismatch(f"is no valid {kind.__name__}: {error}") from error

    return decode


def _tuple_decoder(arguments: tuple[Any, ...], known: dict[object, Decoder]) -> Decoder:
    decoders = [decoder(argument, known) for argument in arguments if argument is not ...]

    def decode(value: Any) -> tuple[Any, ...]:
        if arguments[-1] is ...:
            return tuple(_list(decoders[0], value))
        if len(_exactly(list, value)) != len(decoders):
            raise Mismatch(f"has {len(value)} items instead of {len(decoders)}")
        return tuple(_at(f"[{index}]", decoders[index], item) for index, item in enumerate(value))

    return decode


def _at(step: str, decode: Decoder, value: Any) -> Any:
    try:
        return decode(value)
    except Mismatch as mismatch:
        raise mismatch.at(step) from None


def _exactly(kind: type, value: Any) -> Any:
    if type(value) is not kind:
        raise Mismatch(
            f"is {'None' if value is None else f'of type {type(value).__name__}'} instead of {kind.__name__}"
        )
    return value


def _parsed(kind: type, parse: Decoder, value: Any) -> Any:
    try:
        return parse(value)
    except (ValueError, ArithmeticError):
        raise Mismatch(f"is no {kind.__name__}: {value!r:.100}") from None


def _plain_choice(choice: object) -> object:
    return choice.value if isinstance(choice, Enum) else choice


def _choice(choices: dict[object, object], value: Any) -> object:
    for written, choice in choices.items():
        if type(written) is type(value) and written == value:
            return choice
    raise Mismatch(f"is {value!r:.100} instead of {' or '.join(map(repr, choices))}")


def _best_match(decoders: list[Decoder], value: Any) -> Any:
    matches, problems = [], []
    for decode in decoders:
        try:
            matches.append(decode(value))
        except Mismatch as mismatch:
            problems.append(mismatch)
    if matches:
        return max(matches, key=partial(_preserved, value))
    # The alternative that has come farthest is probably the intended one.
    raise max(problems, key=lambda mismatch: len(mismatch.args[1]))


def _preserved(value: Any, match: Any) -> int:
    """Ranks the alternatives of a union by how much of the value they keep."""
    if not isinstance(value, dict) or isinstance(match, Enum):
        return type(match) is int
    if _is_model(type(match)):
        return len(match.model_fields_set)
    return len(match if isinstance(match, dict) else value.keys() & {it.name for it in dataclasses.fields(match)})


def _list(decode: Decoder, value: Any) -> list[Any]:
    return [_at(f"[{index}]", decode, item) for index, item in enumerate(_exactly(list, value))]


def _dict(read_key: Reader, decode: Decoder, value: Any) -> dict[Any, Any]:
    def key_of(text: str) -> Any:
        """JSON writes each key as a text, also a number."""
        try:
            return read_key(text, str)
        except Mismatch:
            return read_key(text.encode(errors="replace"), str)

    items = _exactly(dict, value).items()
    return {_at(f".{key}", key_of, key): _at(f".{key}", decode, item) for key, item in items}


def _model(kind: Any, value: Any) -> Any:
    options = {"by_alias": True, "by_name": True} if _reads_names(kind) else {}
    try:
        # A strict model accepts a time as a text only in JSON.
        return kind.model_validate_json(value if isinstance(value, bytes) else json.dumps(value), **options)
    except ValueError as error:
        raise Mismatch(f"is no valid {kind.__name__}: {error}") from error
