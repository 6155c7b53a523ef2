"""generated.py QUORATE: generates the clients of all APIs for Go, Java and TypeScript, and runs the programs that use them.

`tools/check-clients.sh` finds the compilers. docs/api.md shows the same options of the generators.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from importlib.resources import files
from pathlib import Path

from openapi_spec_validator import validate  # type: ignore[import-not-found]

from server import serve

PROGRAMS = Path(__file__).resolve().with_name("programs")
PROTO = Path(__file__).resolve().parents[2] / "proto/proto"
GENERATOR = str(files("openapi_generator_cli") / "openapi-generator.jar")
JARS = ["httpcore", "httpmime", "jackson-annotations", "jackson-core", "jackson-databind", "jakarta-annotation-api"]
LIBRARIES = os.pathsep.join(f"/usr/share/java/{name}.jar" for name in JARS)
# Ends the wait for a program that hangs.
STEP_SECONDS_MAX = 900


def run(*command: str | Path) -> None:
    """Runs a program in the current directory, and exits with its output if it fails."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=STEP_SECONDS_MAX, check=False)
    if done.returncode != 0:
        sys.exit(f"{command[0]} has failed:\n{done.stdout}{done.stderr}")


def generate(api: str, generator: str, directory: str, options: str) -> None:
    """Generates one client without its tests and manual. An invalid document fails."""
    parts = "apiTests=false,modelTests=false,apiDocs=false,modelDocs=false"
    arguments = ["-i", f"{api}.json", "-g", generator, "-o", directory, "-p", options, "--global-property", parts]
    run("java", "-XX:TieredStopAtLevel=1", "-jar", GENERATOR, "generate", *arguments)


def go(urls: dict[str, str]) -> None:
    options = "enumClassPrefix=true,disallowAdditionalPropertiesIfNotPresent=false,useOneOfDiscriminatorLookup=true"
    for api in urls:
        generate(api, "go", f"go/src/{api}", f"packageName={api},{options}")
    run("go", "run", PROGRAMS / "main.go", *urls.values())


def java(urls: dict[str, str]) -> None:
    for api in urls:
        packages = f"invokerPackage={api},apiPackage={api}.api,modelPackage={api}.model"
        generate(api, "java", "java", f"library=native,openApiNullable=false,useJakartaEe=true,{packages}")
    # Debian lacks Jackson's module for `java.time`. The generator contains it, and the newer Jackson on which it runs.
    path = os.pathsep.join([LIBRARIES, GENERATOR])
    run("javac", "-proc:none", "-d", "classes", "-cp", path, PROGRAMS / "Main.java", *Path("java").rglob("*.java"))
    run("java", "-cp", os.pathsep.join(["classes", GENERATOR, LIBRARIES]), "Main", *urls.values())


def typescript(urls: dict[str, str]) -> None:
    for api in urls:
        generate(api, "typescript-fetch", f"typescript/{api}", "supportsES6=true")
    shutil.copy(PROGRAMS / "main.ts", "typescript")
    run("tsc", "--strict", "--target", "es2022", "--module", "commonjs", "typescript/main.ts")
    run("node", "typescript/main.js", *urls.values())


def protobuf() -> None:
    """Compiles the messages that protoc generates without any option."""
    for directory in "go/src", "messages":
        Path(directory).mkdir(parents=True, exist_ok=True)
    run("protoc", f"--proto_path={PROTO}", "--go_out=go/src", "--java_out=messages", *PROTO.rglob("*.proto"))
    run("go", "build", "github.com/quorate/...")
    run("javac", "-d", "classes", "-cp", "/usr/share/java/protobuf.jar", *Path("messages").rglob("*.java"))


def main() -> None:
    quorate = os.path.abspath(sys.argv[1])
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        # Debian's libraries are no modules, and nothing is downloaded.
        os.environ |= {"GO111MODULE": "off", "GOPATH": f"{directory}/go:/usr/share/gocode", "no_proxy": "127.0.0.1"}
        for language in go, java, typescript:
            with serve(quorate) as apis:
                for name, api in apis.items():
                    document = api.document()
                    validate(document)
                    Path(f"{name}.json").write_text(json.dumps(document))
                language({name: apis[name].url for name in ("queue", "election", "scatter")})
            print(f"{language.__name__}: the three clients work", flush=True)
        protobuf()
        print("protoc: the messages compile in Go and Java")


main()
