"""Checks the names and parameters in the sentences and tables about Python against the real package.

The blocks of Python are whole programs, which the tests of the package run.
"""

import inspect
import pkgutil
import re
import typing
from collections.abc import Callable, Iterator

import quorate
import quorate.opentelemetry

from manual import Manual, Verdict

PAGES = ("clients/python/", "docs/python", "docs/celery", "docs/django")
PATH = re.compile(r"quorate(\.\w+)+(?![\w/-])")
CALL = re.compile(r"(?:\w+\.)*(?P<name>\w+)\((?P<arguments>.*)\)")
# These belong to Celery, Django, the standard library, and an example.
FOREIGN_CALLS = ("Reject(", "transaction.", "json.", "greet(")


def functions(name: str) -> Iterator[Callable[..., object]]:
    """Returns the public classes and methods with this name."""
    for owner in [*(getattr(quorate, export) for export in quorate.__all__), quorate.opentelemetry.Tracing]:
        if inspect.isclass(owner) and owner.__name__ == name:
            yield owner.__init__
        elif callable(method := getattr(owner, name, None)):
            yield method


def parameters(function: Callable[..., object]) -> set[str]:
    """Includes the keys of `**options: "Unpack[Options]"`."""
    names = set()
    for parameter in inspect.signature(function).parameters.values():
        names.add(parameter.name)
        if unpacked := re.search(r"Unpack\[(\w+)\]", str(parameter.annotation)):
            names |= typing.get_type_hints(getattr(quorate, unpacked[1])).keys()
    return names


def problem_of_call(name: str, arguments: str) -> str:
    named = set(re.findall(r"(?:^|, )([a-z_]+)(?==|,|$)", arguments))
    known = [parameters(function) for function in functions(name)]
    if not known:
        return f"the package has no class or method {name}"
    missing = min((named - names for names in known), key=len)
    return f"{name} has no parameter {', '.join(sorted(missing))}" if missing else ""


def problem_of_path(path: str) -> str:
    try:
        pkgutil.resolve_name(path)
    except (AttributeError, ImportError) as error:
        return str(error)
    return ""


def check(manual: Manual) -> list[Verdict]:
    verdicts = []
    for span in manual.written_in("span"):
        if not span.place.startswith(PAGES) or span.text.startswith(FOREIGN_CALLS):
            continue
        if path := PATH.match(span.text):
            verdicts.append(Verdict(span, problem_of_path(path[0])))
        if call := CALL.fullmatch(span.text):
            verdicts.append(Verdict(span, problem_of_call(call["name"], call["arguments"])))
    return verdicts
