"""Packs what deploy/dist/build has compiled: the archives, the wheels of the command line, and the images."""

import argparse
from pathlib import Path

import cli_wheel
import oci
from files import File, compressed, tar, tree

PROGRAMS = ("quorate", "quorate-exec", "quorate-bench", "transcode")
NOT_IN_WHEEL = ("quorate-bench", "transcode")


def pack_programs(work: Path, to: Path, version: str, arch: str) -> None:
    programs = {name: File((work / arch / "stripped" / name).read_bytes(), is_program=True) for name in PROGRAMS}
    boms = {path.name: File(path.read_bytes()) for path in sorted((work / arch / "quorate").glob("*.cdx.json"))}
    boms["transcode.cdx.json"] = File((work / arch / "transcode.cdx.json").read_bytes())
    (to / f"transcode-{version}-linux-{arch}.cdx.json").write_bytes(boms["transcode.cdx.json"].content)
    top = f"quorate-{version}-linux-{arch}"
    files = tree(work / "share", f"{top}/share")
    files |= {f"{top}/bin/{name}": file for name, file in programs.items()}
    files |= {f"{top}/share/doc/quorate/{name}": file for name, file in boms.items()}
    (to / f"{top}.tar.gz").write_bytes(compressed(tar(files)))
    for name in NOT_IN_WHEEL:
        del programs[name], boms[f"{name}.cdx.json"]
    cli_wheel.write(to, version, arch, programs, boms)


def pack_image(work: Path, to: Path, version: str, arches: list[str], image: str) -> None:
    directories = {arch: work / arch / image for arch in arches}
    (to / f"image-{image}-{version}.oci.tar").write_bytes(oci.archive(version, directories))
    for arch, directory in directories.items():
        for bom in directory.glob("*.cdx.json"):
            program = bom.name.removesuffix(".cdx.json")
            (to / f"{program}-{version}-linux-{arch}.cdx.json").write_bytes(bom.read_bytes())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--version", required=True)
    parser.add_argument("--work", type=Path, required=True, help="has `share`, and a directory for each processor")
    parser.add_argument("--to", type=Path, required=True)
    parser.add_argument("--arches", nargs="+", required=True)
    parser.add_argument("--images", nargs="+", required=True)
    arguments = parser.parse_args()
    for arch in arguments.arches:
        pack_programs(arguments.work, arguments.to, arguments.version, arch)
    for image in arguments.images:
        pack_image(arguments.work, arguments.to, arguments.version, arguments.arches, image)


if __name__ == "__main__":
    main()
