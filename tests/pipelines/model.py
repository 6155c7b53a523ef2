"""A pipeline whose results show everything that its commands can see, and a model that computes them without any state.

A film has one line for each part. The first digit of a line decides whether the filter keeps the part.
"""

import json
from dataclasses import dataclass, field
from pathlib import Path

from projects import FILE, log_command

STAGES = ("split", "keep", "encode", "assemble", "index")
# The name of a stage stands for its command. Each setting is a digit, so an edit keeps the size of its file.
SETTINGS = (*STAGES, "script", "module", "padding", "logo", "default", "param", "env", "label", "template")
VERSIONS = (0, 1, 2)
# The size of a result in each version. Above 64 KiB, a result is stored as a file.
PADDINGS = (70_000, 10, 600_000)
# No version of the filter drops a part with this digit.
KEPT = 3
# The places in the commands at which a test can pause or fail them, in the order in which a film passes them.
POINTS = ("split", "emitted", "keep", "encode", "encoded", "assemble", "index")

PIPELINE = r"""cache_max_bytes = {cache_max_bytes}

[[stages]]
name = "split"
emits = true
shell = '{at[split]}; payload=$(cat "$WORK_ITEM_FILE"); cd "$WORK_OUTPUT_DIR/items"; n=0; while read -r line; do echo "$line $payload split={split}" > .next; mv .next $n.part; n=$((n + 1)); {at[emitted]}; done < "$WORK_INPUT"'

[[stages]]
name = "keep"
kind = "filter"
drop_exit_code = 1
from = ["split"]
shell = '{at[keep]}; grep -qv ^{keep} "$WORK_INPUT"'

[[stages]]
name = "encode"
from = ["keep"]
publish = true
params = {{ crf = {default} }}
files = ["logo.png"]
command = ["sh", "-euc", '{at[encode]}; sh -eu "$0" {encode}; {at[encoded]}', "./encode.sh"]

[[stages]]
name = "assemble"
kind = "join"
by = "input"
from = ["encode"]
publish = true
shell = '{at[assemble]}; exec > "$WORK_OUTPUT_DIR/$WORK_ORIGIN_STEM.mp4"; echo assemble={assemble}; cat "$WORK_INPUT_DIR"/*/*/*; grep -o "label-[0-9]" "$WORK_MANIFEST_FILE"'

[[stages]]
name = "index"
kind = "join"
from = ["assemble"]
shell = '{at[index]}; exec > "$WORK_OUTPUT_DIR/index.txt"; echo index={index}; cd "$WORK_INPUT_DIR"; for film in *; do echo "${{film#*-}}"; cat "$film"; done'

[[stages]]
name = "pad"
from = ["assemble"]
params = {{ bytes = {bytes} }}
shell = 'exec > "$WORK_OUTPUT_DIR/result.json"; printf \"; head -c "$WORK_PARAM_BYTES" /dev/zero | tr -c "~" "~"; printf %d\" $(wc -l < "$WORK_INPUT")'

[[stages]]
name = "measure"
from = ["pad"]
shell = 'exec > "$WORK_OUTPUT_DIR/$WORK_ORIGIN_STEM.size"; tr -cd "~" < "$WORK_ITEM_FILE" | wc -c; tr -cd 0-9 < "$WORK_ITEM_FILE"'

[[stages]]
name = "total"
kind = "join"
from = ["pad"]
shell = 'tr -cd "~" < "$WORK_MANIFEST_FILE" | wc -c > "$WORK_OUTPUT_DIR/total.txt"'
"""
SCRIPT = """. ./lib/codec.sh
read -r part < "$WORK_INPUT"
read -r logo < "$WORK_FILES_DIR/logo.png"
dir=$WORK_OUTPUT_DIR/$WORK_ORIGIN_STEM/crf$WORK_PARAM_CRF
mkdir -p "$dir"
echo "$part encode=$1 script={script} module=$module logo=$logo env=$PRESET crf=$WORK_PARAM_CRF" > "$dir/$WORK_INPUT_STEM.ts"
"""


def point_command(base: Path, point: str) -> str:
    """The command waits while the directory `pause-POINT` exists. One command fails if `fail-POINT` exists."""
    pause, fail = base / f"pause-{point}", base / f"fail-{point}"
    wait = f"while [ -d {pause} ]; do sleep 0.02; done"
    return f"{log_command(base, point)}; {wait}; if [ -d {fail} ] && rmdir {fail}; then exit 65; fi"


@dataclass
class Model:
    """The lines of each film, by its path below `in` without the extension, and the version of each setting."""

    films: dict[str, list[str]]
    settings: dict[str, int] = field(default_factory=lambda: dict.fromkeys(SETTINGS, 0))

    def files(self, base: Path, cache_max_bytes: int) -> dict[str, str]:
        points = {point: point_command(base, point) for point in POINTS}
        return {
            FILE: PIPELINE.format(at=points, cache_max_bytes=cache_max_bytes, bytes=self.padding(), **self.settings),
            "encode.sh": SCRIPT.format(**self.settings),
            "lib/codec.sh": f"module={self.settings['module']}\n",
            "logo.png": f"{self.settings['logo']}\n",
            **{f"in/{name}.mkv": "\n".join([*lines, ""]) for name, lines in self.films.items()},
        }

    def padding(self) -> int:
        return PADDINGS[self.settings["padding"]]

    def variables(self) -> list[str]:
        return [f"PRESET={self.settings['env']}"]

    def options(self) -> list[str]:
        options = ["--force-prune", f"--label=tag=label-{self.settings['label']}"]
        if crf := self.settings["param"]:
            options.append(f"--param=crf={crf}")
        if template := self.settings["template"]:
            options.append(f"--template={template}")
        return options

    def results(self) -> dict[str, str]:
        files, index, total = {}, f"index={self.settings['index']}\n", 0
        for name in sorted(self.films):
            if parts := self.parts(name):
                labels = f"label-{self.settings['label']}\n" * len(parts)
                film = f"assemble={self.settings['assemble']}\n{''.join(parts.values())}{labels}"
                lines = film.count("\n")
                files.update({**parts, f"{name}.mp4": film, f"{name}.size": f"{self.padding()}\n{lines}"})
                total += self.padding()
                index += f"{Path(name).name}.mp4\n{film}"
        return {**files, "index.txt": index, "total.txt": f"{total}\n"}

    def parts(self, name: str) -> dict[str, str]:
        default = json.dumps({"name": f"{Path(name).name}.mkv", "path": f"in/{name}.mkv"}, separators=(",", ":"))
        payload, crf = self.settings["template"] or default, self.settings["param"] or self.settings["default"]
        seen = " ".join(f"{it}={self.settings[it]}" for it in ("split", "encode", "script", "module", "logo", "env"))
        return {
            f"{name}/crf{crf}/{number}.ts": f"{line} {payload} {seen} crf={crf}\n"
            for number, line in enumerate(self.films[name])
            if int(line[0]) != self.settings["keep"]
        }
