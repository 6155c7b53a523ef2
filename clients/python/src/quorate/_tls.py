"""Contexts for TLS that another process can build again, because an `SSLContext` cannot be pickled."""

import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from weakref import WeakKeyDictionary

Recipe = Callable[[], ssl.SSLContext]

_recipes: WeakKeyDictionary[ssl.SSLContext, Recipe] = WeakKeyDictionary()


def context_from_files(ca: str | None, cert: str | None, key: str | None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=ca)
    if cert:
        context.load_cert_chain(cert, key)
    _recipes[context] = partial(context_from_files, ca, cert, key)
    return context


def recipe_of(context: ssl.SSLContext) -> tuple[Recipe, bool]:
    """Also returns whether the recipe is exact. Python does not reveal the client certificate of a context."""
    if recipe := _recipes.get(context):
        return recipe, True
    authorities = b""
    with suppress(NotImplementedError):
        authorities = b"".join(context.get_ca_certs(binary_form=True))
    names = "check_hostname", "verify_mode", "verify_flags", "minimum_version"
    return partial(_context_with, authorities, {name: getattr(context, name) for name in names}), False


def _context_with(authorities: bytes, attributes: dict[str, object]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if authorities:
        context.load_verify_locations(cadata=authorities)
    for name, value in attributes.items():
        setattr(context, name, value)
    return context
