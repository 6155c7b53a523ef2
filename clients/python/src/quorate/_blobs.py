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

# A bucket can take long to finish a large file, during which the server sends nothing.
TRANSFER_WAIT = 60.0
_LIST = re.compile(r"(^|/)quorate/[^/]+/(jobs/[^/]+/[^/]+\.files/[^/]+|submitted/[^/]+/[^/]+/files)/_list-of-[^/.]*$")
_VALUE = re.compile(r"(^|/)quorate/[^/]+/(values/.*/(payload|result)|jobs/[^/]+/[^/]+/result)\.json$")


@dataclass(frozen=True)
class Blob:
    """A reference to a file in the blob store. The hash is empty and the size is 0 if they are unknown."""

    uri: str
    sha256: str = ""
    size: int = 0

    @property
    def name(self) -> str:
        """The name of the file without its folders."""
        return (unquote(self.uri) if self.uri.startswith("file://") else self.uri).rpartition("/")[2]


def blobs_of(references: Iterable[Mapping[str, Any]]) -> list[Blob]:
    return [Blob(it["uri"], it.get("sha256", ""), it.get("size", 0)) for it in references]


async def upload(client: Client, source: File | bytes, name: str | None) -> Blob:
    """Stores a file under a name of the caller, or else in a new folder that the cleanup covers."""
    if name is not None:
        return await _put(client, source, lambda _: name)
    folder = await _own_folder(client)
    return await _put(client, source, lambda sha256: f"{folder}submitted/{sha256}/{new_key()}/{_name_of(source)}")


async def upload_output(client: Client, job_id: str, token: int, source: File | bytes, name: str | None) -> Blob:
    folder = await _own_folder(client)
    return await _put(client, source, lambda _: f"{folder}jobs/{job_id}/{token}/{name or _name_of(source)}")


async def upload_value(client: Client, content: bytes, name: str) -> Blob:
    """Stores what is too large for a payload, in a new folder that the cleanup covers."""
    folder = await _own_folder(client)
    return await _put(client, content, lambda sha256: f"{folder}values/{sha256}/{new_key()}/{name}", client.timeout)


async def _own_folder(client: Client) -> str:
    return f"quorate/{(await client.get('info'))['cluster_id']}/"


def _name_of(source: File | bytes) -> str:
    """Returns a name that the server accepts, with the extension of the file."""
    name = "data" if isinstance(source, bytes) else Path(source).name
    name = re.sub("[^a-z0-9._-]+", "-", name.lower())[-120:]
    return name if name[:1].isalnum() else f"file{name}"


async def _put(
    client: Client, source: File | bytes, name_for: Callable[[str], str], wait: float = TRANSFER_WAIT
) -> Blob:
    with io.BytesIO(source) if isinstance(source, bytes) else open(source, "rb") as file:
        sha256, size = await _hash(client, file)
        path = f"blobs/{quote(name_for(sha256))}?sha256={sha256}"
        response = await client.call("PUT", path, Upload(file, size), wait=wait)
    return blobs_of([response.body])[0]


async def _hash(client: Client, file: BinaryIO) -> tuple[str, int]:
    digest = hashlib.sha256()

    def step() -> bool:
        digest.update(block := file.read(16 * BLOCK_BYTES))
        return bool(block)

    file.seek(0)
    while await client.io.offload(step):
        pass
    return digest.hexdigest(), file.tell()


async def _get(client: Client, blob: Blob | str, file: BinaryIO, is_urgent: bool = False) -> None:
    uri, sha256 = (blob, "") if isinstance(blob, str) else (blob.uri, blob.sha256)
    # The server decodes a file: URL itself.
    path = f"blobs/{quote(uri, safe='/:%' if uri.startswith('file://') else '/')}"
    path += f"?sha256={quote(sha256)}" if sha256 else ""
    await client.call("GET", path, into=file, wait=client.timeout if is_urgent else TRANSFER_WAIT, one_round=is_urgent)


async def read(client: Client, blob: Blob | str, is_urgent: bool = False) -> bytes:
    """An urgent call does not wait for the end of an outage."""
    await _get(client, blob, content := io.BytesIO(), is_urgent)
    return content.getvalue()


async def download(client: Client, blob: Blob | str, to: File) -> Path:
    """Writes the file under another name first, so that no incomplete file remains."""
    path = Path(to)
    if os.fspath(to).endswith(("/", os.sep)):
        path.mkdir(parents=True, exist_ok=True)
    if path.is_dir():
        path /= (Blob(blob) if isinstance(blob, str) else blob).name.rpartition("\\")[2]
    partial = path.with_name(f".quorate-{new_key()}")
    try:
        with open(partial, "x+b") as file:
            await _get(client, blob, file)
        return partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)


async def expand(client: Client, files: Sequence[Blob]) -> list[Blob]:
    """Replaces each reference to a list of files by these files."""
    expanded = []
    for file in files:
        if _LIST.search(file.uri):
            expanded += blobs_of(map(json.loads, (await read(client, f"{file.uri}.jsonl")).splitlines()))
        else:
            expanded.append(file)
    return expanded


async def value(
    client: Client, field: str, document: Mapping[str, Any], files: list[Blob], is_urgent: bool = False
) -> Any:
    """Returns a payload or result. If it has moved to a file, loads that and removes it from `files`."""
    inline = unpack(field, document)
    stored = [file for file in files if _VALUE.search(file.uri)] if inline == b"" else []
    if not stored:
        return inline
    try:
        loaded = json.loads(await read(client, stored[-1], is_urgent))
    except Rejected as error:
        # The handler may have its own access to a store that the server lacks.
        if error.code == "unimplemented":
            return inline
        raise
    files.remove(stored[-1])
    return loaded
