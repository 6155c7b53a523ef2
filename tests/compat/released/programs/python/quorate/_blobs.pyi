"""Files in the blob store, which pass through a server."""
import hashlib
import io
import json
import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import quote, unquote
from ._client import Client, new_key
from ._errors import Rejected
from ._http import BLOCK_BYTES, Upload
from ._json import unpack
File = str | os.PathLike[str]
TRANSFER_WAIT = 60.0
_LIST = re.compile('(^|/)quorate/[^/]+/(jobs/[^/]+/[^/]+\\.files/[^/]+|submitted/[^/]+/[^/]+/files)/_list-of-[^/.]*$')
_VALUE = re.compile('(^|/)quorate/[^/]+/(values/.*/(payload|result)|jobs/[^/]+/[^/]+/result)\\.json$')

@dataclass(frozen=True)
class Blob:
    """A reference to a file in the blob store. The hash is empty and the size is 0 if they are unknown."""
    uri: str
    sha256: str = ''
    size: int = 0

    @property
    def name(self) -> str:
        ...

def blobs_of(references: Iterable[Mapping[str, Any]]) -> list[Blob]:
    ...

async def upload(client: Client, source: File | bytes, name: str | None) -> Blob:
    ...

async def upload_output(client: Client, job_id: str, token: int, source: File | bytes, name: str | None) -> Blob:
    ...

async def upload_value(client: Client, content: bytes, name: str) -> Blob:
    ...

async def _own_folder(client: Client) -> str:
    ...

def _name_of(source: File | bytes) -> str:
    ...

async def _put(client: Client, source: File | bytes, name_for: Callable[[str], str], wait: float=TRANSFER_WAIT) -> Blob:
    ...

async def _hash(client: Client, file: BinaryIO) -> tuple[str, int]:
    ...

async def _get(client: Client, blob: Blob | str, file: BinaryIO, is_urgent: bool=False) -> None:
    ...

async def read(client: Client, blob: Blob | str, is_urgent: bool=False) -> bytes:
    ...

async def download(client: Client, blob: Blob | str, to: File) -> Path:
    ...

async def expand(client: Client, files: Sequence[Blob]) -> list[Blob]:
    ...

async def value(client: Client, field: str, document: Mapping[str, Any], files: list[Blob], is_urgent: bool=False) -> Any:
    ...
