"""Proves the guard of the Rust API on two versions of small crates, with the real rustdoc."""

import io
import os
import subprocess
import tempfile
import unittest
from contextlib import redirect_stderr
from pathlib import Path

import facts
from rust.crates import Crate, Workspace
from rust.exceptions import excuse
from rust.listing import list_items
from rust.packages import list_features

FEATURES = {"client": [], "node": [], "server": ["client"], "next-level": []}
CLIENT, SERVER, HOOK = (f'#[cfg(feature = "{name}")]' for name in ("client", "server", "next-level"))
# A struct that the documentation lists in a module, and its old path.
GROUPED = "mod own { pub struct S(pub u8); } pub mod m { pub use super::own::S; }"
OLD_PATH = "#[doc(hidden)] pub use own::S;"

# Each case is a module before and after a change. A break also has a part of its message.
BREAKING = {
    "removed": ("pub fn f() {}", "", "f: is missing"),
    "hidden": ("pub fn f() {}", "#[doc(hidden)] pub fn f() {}", "f: is missing"),
    "moved": ("pub struct S;", "pub mod m { pub struct S; }", "S: is missing"),
    "lost_old_path": (GROUPED + OLD_PATH, GROUPED, "S: is missing"),
    "changed_in_group": ("pub struct S(pub i8);", GROUPED + OLD_PATH, "S.0: lost `i8`"),
    "hidden_everywhere": ("pub struct S;", "mod own { pub struct S; }" + OLD_PATH, "S: is missing"),
    "lost_alias": ("pub struct S; pub use S as T;", "pub struct S;", "T: is missing"),
    "split_alias": ("pub struct S; pub use S as T;", "pub struct S; pub struct T;", "T: lost `="),
    "parameter": ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "lost `fn(u8)`"),
    "namesake": ("pub fn f(_: std::io::Error) {}", "pub fn f(_: std::fmt::Error) {}", "std::io::Error"),
    "result": ("pub fn f() -> impl Send + Sync {}", "pub fn f() -> impl Sync {}", "lost `fn() -> impl"),
    "bound": ("pub fn f<T>(_: T) {}", "pub fn f<T: Copy>(_: T) {}", "lost `fn<T>(T)`"),
    "constant": ("pub const fn f() {}", "pub fn f() {}", "lost `const`"),
    "receiver": ("pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(self) {} }", "&Self"),
    "field_type": ("pub struct S { pub a: u8 }", "pub struct S { pub a: i8 }", "S.a: lost `u8`"),
    "field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", "needs member b"),
    "hidden_field": ("pub struct S {}", "pub struct S { #[doc(hidden)] pub b: u8 }", "needs member b"),
    "private_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }", "S: is missing"),
    "variant": ("pub enum E { A }", "pub enum E { A, B }", "needs member B"),
    "variant_field": ("pub enum E { A(u8) }", "pub enum E { A(u8, u8) }", "needs member 1"),
    "variant_order": ("pub enum E { A, B }", "pub enum E { B, A }", "lost `number 0`"),
    "opened": ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }", "E: is missing"),
    "required": ("pub trait T {}", "pub trait T { fn f(&self); }", "needs an implementation of f"),
    "no_default": ("pub trait T { fn f(&self) {} }", "pub trait T { fn f(&self); }", "needs an implementation"),
    "supertrait": ("pub trait T {}", "pub trait T: Send {}", "lost `supertraits"),
    "no_dyn": ("pub trait T {}", "pub trait T { fn f() {} }", "lost `dyn`"),
    "derive": ("#[derive(Clone)] pub struct S;", "pub struct S;", "Clone"),
    "foreign_impl": ("pub trait T {} impl T for u8 {}", "pub trait T {}", "for u8"),
    "auto_trait": ("pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);", "lost `impl std::marker::Send`"),
    "auto_bound": ("pub struct S<T>(fn(T));", "pub struct S<T>(T);", "now needs T: std::marker::Send"),
    "gated": ("pub fn f() {}", f"{CLIENT} pub fn f() {{}}", "lost `with []`"),
    "regated": (f"{CLIENT} pub mod m {{}}", f"{SERVER} pub mod m {{}}", "lost `with [client]`"),
    "one_gate": (
        '#[cfg(any(feature = "client", feature = "node"))] pub mod m {}',
        f"{CLIENT} pub mod m {{}}",
        "[node]",
    ),
}
COMPATIBLE = {
    "added": ("pub struct S;", "#[derive(Clone)] pub struct S; impl S { pub fn f() {} } pub fn g() {}"),
    "relocated": (
        f"{CLIENT} pub mod m {{ pub struct S; pub fn f(_: S) {{}} }}",
        f"mod layer {{ pub mod m {{ pub struct S; pub fn f(_: S) {{}} }} }} {CLIENT} pub use layer::m;",
    ),
    "grouped": ("pub struct S(pub u8);", GROUPED + OLD_PATH),
    "globbed": ("pub struct S;", "mod layer { pub struct S; } pub use layer::*;"),
    "shorter_path": ("pub mod m { pub struct S; }", "pub mod m { pub struct S; } pub use m::S;"),
    "grown": ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { B, A }"),
    "closed": ("pub struct S { a: u8 }", "pub struct S { a: u16, pub b: u8 }"),
    "provided": ("pub trait T { fn f(&self); }", "pub trait T { fn f(&self) {} fn g(&self) {} }"),
    "restyled": ("pub fn f<T: Copy>(a: T) {}", "pub const fn f<T>(b: T) where T: Copy {}"),
    "ungated": (f"{SERVER} pub fn f() {{}}", f"{CLIENT} pub fn f() {{}}"),
    "internal": ("#[doc(hidden)] pub fn f() {}", ""),
    "hook": (f"pub enum E {{ A, {HOOK} B }}", f"pub enum E {{ A, {HOOK} C }}"),
}


def document(sources, released):
    """Lists crates by their names and sources. The last one can use the others."""
    with tempfile.TemporaryDirectory() as directory:

        def run(*command):
            features = [f'--cfg=feature="{feature}"' for feature in FEATURES]
            command = [*command, "--edition=2024", "--crate-type=lib", "--cap-lints=allow", *features]
            subprocess.run(command, cwd=directory, check=True, env=os.environ | {"RUSTC_BOOTSTRAP": "1"})

        externs = []
        for name, source in sources.items():
            Path(directory, f"{name}.rs").write_text(source)
            json = ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "-o."]
            run("rustdoc", f"{name}.rs", *json, *externs)
            run("rustc", f"{name}.rs", "--emit=metadata", *externs)
            externs.append(f"--extern={name}=lib{name}.rmeta")
        crates = [Crate.load(Path(directory, f"{name}.json"), FEATURES) for name in sources]
    return list_items(Workspace(crates), released)


def compare(before, after):
    released = facts.parse(facts.dump(document(before, None)))
    return released, facts.breaks(released, document(after, released))


class Items(unittest.TestCase):
    def test_breaks_are_found_and_other_changes_pass(self):
        cases = BREAKING | COMPATIBLE
        versions = ({"lib": "".join(f"pub mod {n} {{ {c[i]} }}\n" for n, c in cases.items())} for i in (0, 1))
        _, found = compare(*versions)
        for name, case in cases.items():
            with self.subTest(name):
                messages = "\n".join(line for line in found if f"lib::{name}::" in line)
                if name in BREAKING:
                    self.assertIn(case[2], messages)
                else:
                    self.assertEqual(messages, "")

    def test_a_type_can_move_to_another_crate_and_stays_guarded(self):
        before = {"base": "", "lib": "pub struct S(pub u8); pub fn f(_: S) {}"}
        lib = "pub use base::S; pub fn f(_: S) {}"
        _, found = compare(before, {"base": "mod m { pub struct S(pub u16); } pub use m::S;", "lib": lib})
        self.assertEqual(found, ["lib::S.0: lost `u8`"])

    def test_a_hidden_library_is_not_released(self):
        self.assertEqual(document({"lib": "#![doc(hidden)] pub fn f() {}"}, None), {})

    def test_features_must_stay_and_enable_what_they_did(self):
        released = list_features("lib", FEATURES | {"default": ["server"]})
        self.assertEqual(
            facts.breaks(released, list_features("lib", {"default": ["client"], "client": [], "server": ["client"]})),
            ["feature lib/default: lost `enables server`", "feature lib/node: is missing"],
        )

    def test_an_unknown_format_is_reported(self):
        said = io.StringIO()
        with tempfile.NamedTemporaryFile("w") as file, redirect_stderr(said), self.assertRaisesRegex(SystemExit, "116"):
            print('{"format_version": 999}', file=file, flush=True)
            Crate.load(Path(file.name), {})
        self.assertIn("JSON format 999", said.getvalue())

    def test_only_new_members_of_internal_types_can_be_excused(self):
        def version(members):
            enums = f"pub enum Inner {{ {members} }} pub enum Shared {{ {members} }}"
            core = f"pub mod node {{ {enums} }} pub mod lease {{ {enums} }}"
            return {"quorate_core": core, "pattern": "pub use quorate_core::node::Shared;"}

        released, found = compare(version("A"), version("A, B"))
        self.assertEqual(len(found), 4)
        allowed = excuse(found, "# comment\nquorate_core::node::Inner::B  # reason", released)
        self.assertEqual(set(found) - set(allowed), {"exhaustive quorate_core::node::Inner: now needs member B"})
        self.assertEqual(len(allowed), 3)
        for entry in ["node::Inner::B", "node::Inner::C # stale", "node::Shared::B # why", "lease::Inner::B # why"]:
            self.assertEqual(len(excuse(found, f"quorate_core::{entry}", released)), 5, entry)
