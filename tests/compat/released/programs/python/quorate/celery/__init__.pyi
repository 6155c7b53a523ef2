"""A broker for Celery. docs/celery.md describes it.

broker_transport = "quorate.celery:Transport"
broker_url = "quorate://host:7072"
"""
try:
    from kombu.transport import TRANSPORT_ALIASES
except ModuleNotFoundError as error:
    raise ModuleNotFoundError('Celery is not installed; run pip install celery', name=error.name) from error
from .._names import queue_name
from . import _control, _step
from ._transport import Transport
from ._url import SCHEMES
__all__ = ['Transport', 'queue_name']
TRANSPORT_ALIASES.update(dict.fromkeys(SCHEMES, f'{__name__}:Transport'))
_step.install()
_control.install()
