//! Checks the first bytes of an executable payload: an ELF header of the right architecture, or
//! `#!` and the path of an interpreter.
//!
//! A script fits every architecture, because the host provides its interpreter. Only the first
//! bytes are checked. The kernel checks the rest at the start.

use crate::app_image::{manifest::Architecture, violation::ViolationCode};

/// Number of bytes that `broken_rule` needs.
pub(crate) const HEAD_BYTES: usize = 64;
const ELF: &[u8] = b"\x7fELF";

/// Whether a file with this head is a program: an ELF file, or a script that names its interpreter.
pub(crate) fn is_program(head: &[u8]) -> bool {
    // The kernel allows blanks before the interpreter.
    let script = head.strip_prefix(b"#!").map(<[u8]>::trim_ascii_start);
    head.starts_with(ELF) || script.is_some_and(|interpreter| interpreter.starts_with(b"/"))
}

/// Returns the rule that an executable with this head breaks, and the reason.
pub(crate) fn broken_rule(
    head: &[u8],
    architecture: Architecture,
) -> Option<(ViolationCode, String)> {
    let not = |detail: &str| Some((ViolationCode::NotAnElf, detail.to_owned()));
    if !is_program(head) {
        return not("the file begins neither with an ELF header nor with `#!/`");
    }
    if !head.starts_with(ELF) {
        return None;
    }
    let Some(machine) = head.get(18..20).filter(|_| head.len() >= HEAD_BYTES) else {
        return not("the ELF header is incomplete");
    };
    if head[4] != 2 || head[5] != 1 {
        return not("the ELF file is not 64-bit little-endian");
    }
    // Type 2 is an executable, type 3 a position-independent one.
    if !matches!(head[16..18], [2 | 3, 0]) {
        return not("the ELF file is not an executable");
    }
    let machine = u16::from_le_bytes([machine[0], machine[1]]);
    let expected = match architecture {
        Architecture::X86 => 62,
        Architecture::Arm => 183,
    };
    if machine != expected {
        let detail = format!("the ELF machine is {machine}, {architecture} is {expected}");
        return Some((ViolationCode::WrongArch, detail));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn elf(class: u8, kind: u8, machine: u8) -> Vec<u8> {
        let mut head = vec![0; HEAD_BYTES];
        head[..6].copy_from_slice(&[0x7f, b'E', b'L', b'F', class, 1]);
        head[16] = kind;
        head[18] = machine;
        head
    }

    #[test]
    fn elf_of_the_named_architecture_and_scripts_pass() {
        use ViolationCode::{NotAnElf, WrongArch};
        for (head, architecture, expected) in [
            (elf(2, 2, 62), Architecture::X86, None),
            (elf(2, 3, 183), Architecture::Arm, None),
            (b"#!/bin/sh\n".to_vec(), Architecture::Arm, None),
            (b"#! /bin/sh\n".to_vec(), Architecture::Arm, None),
            (b"#! bin/sh\n".to_vec(), Architecture::Arm, Some(NotAnElf)),
            (b"echo".to_vec(), Architecture::X86, Some(NotAnElf)),
            (Vec::new(), Architecture::X86, Some(NotAnElf)),
            (elf(1, 2, 62), Architecture::X86, Some(NotAnElf)),
            (elf(2, 1, 62), Architecture::X86, Some(NotAnElf)),
            (elf(2, 2, 62)[..20].to_vec(), Architecture::X86, Some(NotAnElf)),
            (elf(2, 2, 62), Architecture::Arm, Some(WrongArch)),
        ] {
            let found = broken_rule(&head, architecture).map(|(code, _)| code);
            assert_eq!(found, expected, "{head:?}");
        }
    }
}
