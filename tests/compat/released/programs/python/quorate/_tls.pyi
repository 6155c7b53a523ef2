"""Contexts for TLS that another process can build again, because an `SSLContext` cannot be pickled."""
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from weakref import WeakKeyDictionary
Recipe = Callable[[], ssl.SSLContext]
_recipes: WeakKeyDictionary[ssl.SSLContext, Recipe] = WeakKeyDictionary()

def context_from_files(ca: str | None, cert: str | None, key: str | None) -> ssl.SSLContext:
    ...

def recipe_of(context: ssl.SSLContext) -> tuple[Recipe, bool]:
    ...

def _context_with(authorities: bytes, attributes: dict[str, object]) -> ssl.SSLContext:
    ...
