"""Checks that the comparison finds each kind of break behind a re-export, and that the list has each kind of item."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from api_list import listing
from public_api import Interface, breaks

# Each case is a module before and after a change.
BREAKING = {
    "removed": ("pub fn f() {}", ""),
    "parameter": ("pub fn f(_: &u8) {}", "pub fn f(_: &mut u8) {}"),
    "result": ("pub fn f() -> Option<u8> { None }", "pub fn f() -> Option<u16> { None }"),
    "bound": ("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}"),
    "not_const": ("pub const fn f() {}", "pub fn f() {}"),
    "constant": ("pub const C: u8 = 0;", "pub const C: u16 = 0;"),
    "method": ("pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { fn f(&self) {} }"),
    "field_type": ("pub struct S(pub u8);", "pub struct S(pub u16);"),
    "new_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, #[doc(hidden)] pub b: u8 }"),
    "private_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }"),
    "new_variant": ("pub enum E { A }", "pub enum E { A, B }"),
    "variant_field": ("pub enum E { A(u8) }", "pub enum E { A(u8, u8) }"),
    "non_exhaustive": ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }"),
    "required_method": ("pub trait T { fn f(&self) {} }", "pub trait T { fn f(&self); }"),
    "supertrait": ("pub trait T {}", "pub trait T: Send {}"),
    "changed_default": ("pub struct S<T = u8>(T);", "pub struct S<T = u16>(T);"),
    "derive": ("#[derive(Clone)] pub struct S;", "pub struct S;"),
    "auto_trait": ("pub struct S(u8);", "pub struct S(*const u8);"),
}
COMPATIBLE = {
    "added": ("pub fn f(a: u8) {}", "pub const fn f(b: u8) {} pub fn g() {}"),
    "alias": ("pub struct S(u8); pub fn f(_: S) {}", "pub struct N(u16); pub type S = N; pub fn f(_: N) {}"),
    "moved": ("pub struct S;", "mod private { pub struct S; } pub use private::S;"),
    "open_enum": ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    "provided_method": ("pub trait T {}", "pub trait T { fn f(&self) {} }"),
    "new_default": ("pub struct S<T>(T);", "pub struct S<T = u8>(T);"),
    "hidden": ("#[doc(hidden)] pub fn f() {}", ""),
    "hidden_target": (
        "pub struct S; #[doc(hidden)] pub struct H; impl From<S> for H { fn from(_: S) -> H { H } }",
        "pub struct S;",
    ),
}

LIBRARY = """
mod private { pub struct Unnamed(pub u8); pub enum E { A { x: u8 }, B(u8) } }
pub use private::E;
pub mod part { pub const C: u8 = 0; pub trait T { fn call(&self); } }
pub use part as alias;
#[non_exhaustive] pub struct S { pub shown: u8, private: u8 }
impl S { pub fn open() -> private::Unnamed { private::Unnamed(0) } #[doc(hidden)] pub fn hidden() {} }
#[deprecated] pub fn old() {}
#[doc(hidden)] pub struct Hidden;
"""
LIST = """
library
  enum E: A{x} B
  fn ~old
  struct S..: shown open()
  use alias = library::part

library::part
  const C
  trait T: call()

types that only appear in signatures
  struct Unnamed: 0"""


def modules(side):
    return "".join(f"pub mod {name} {{ {case[side]} }}" for name, case in (BREAKING | COMPATIBLE).items())


def build(directory, crate, source, *options):
    for program in [["rustc", "--emit=metadata", "-Awarnings"], [Path(__file__).resolve().with_name("rustdoc-json")]]:
        common = ["-", "--edition=2024", "--crate-type=lib", "--crate-name", crate, "--out-dir", directory]
        subprocess.run([*program, *common, "-L", directory, *options], input=source, text=True, check=True)


class Comparison(unittest.TestCase):
    def test_reports_exactly_the_breaking_changes(self):
        with tempfile.TemporaryDirectory() as before, tempfile.TemporaryDirectory() as after:
            build(before, "facade", f"pub mod part {{ {modules(0)} }}")
            build(after, "inner", modules(1))
            build(after, "facade", "pub use inner as part;", "--extern", "inner")
            released = Interface(before)
            found = {path.split("::")[2] for path, _ in breaks(released, Interface(after, released))}
        self.assertEqual(found, set(BREAKING))


class Listing(unittest.TestCase):
    def test_lists_exactly_the_promised_items(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            build(directory, "library", LIBRARY)
            self.assertEqual("\n".join(listing(Interface(directory))), LIST)


if __name__ == "__main__":
    unittest.main()
