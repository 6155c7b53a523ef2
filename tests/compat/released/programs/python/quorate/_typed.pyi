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

    def __init__(self, problem: str, path: str='') -> None:
        super().__init__(problem, path)

    def at(self, step: str) -> 'Mismatch':
        ...

    def __str__(self) -> str:
        ...

def plain(value: Any) -> object:
    ...

def reader(annotation: Any) -> Reader:
    ...

def _is_text(annotation: Any) -> bool:
    ...

def _is_model(kind: object) -> bool:
    ...

def _reads_names(model: Any) -> bool:
    ...

def decoder(annotation: Any, known: dict[object, Decoder]) -> Decoder:
    ...

def _class_decoder(kind: Any) -> Decoder:
    ...

def _for_python_3_10(moment: str) -> str:
    ...

def _recursive(kind: object, known: dict[object, Decoder], create: Callable[[], Decoder]) -> Decoder:
    ...

def _hints(annotation: Any) -> dict[str, Any]:
    ...

def _substituted(hint: Any, values: dict[object, object]) -> Any:
    ...

def _named_tuple_decoder(kind: Any, hints: dict[str, Any], known: dict[object, Decoder]) -> Decoder:
    ...

def _record_decoder(kind: Any, hints: dict[str, Any], known: dict[object, Decoder]) -> Decoder:
    ...

def _tuple_decoder(arguments: tuple[Any, ...], known: dict[object, Decoder]) -> Decoder:
    ...

def _at(step: str, decode: Decoder, value: Any) -> Any:
    ...

def _exactly(kind: type, value: Any) -> Any:
    ...

def _parsed(kind: type, parse: Decoder, value: Any) -> Any:
    ...

def _plain_choice(choice: object) -> object:
    ...

def _choice(choices: dict[object, object], value: Any) -> object:
    ...

def _best_match(decoders: list[Decoder], value: Any) -> Any:
    ...

def _preserved(value: Any, match: Any) -> int:
    ...

def _list(decode: Decoder, value: Any) -> list[Any]:
    ...

def _dict(read_key: Reader, decode: Decoder, value: Any) -> dict[Any, Any]:
    ...

def _model(kind: Any, value: Any) -> Any:
    ...
