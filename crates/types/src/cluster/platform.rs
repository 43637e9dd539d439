//! The operating system and CPU architecture of a program or a worker.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;
use serde_json::Value;

/// A platform, written as `OS-ARCH` with the names of [`std::env::consts`], such as `linux-x86_64`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Platform {
    os: String,
    arch: String,
}

/// An error parsing a platform.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid platform {0:?}; expected OS-ARCH, such as linux-x86_64")]
pub struct InvalidPlatform(String);

impl Platform {
    /// The number of bytes at the start of a program that [`detect`](Self::detect) needs.
    pub const HEADER_BYTES: u64 = 20;

    const TAG_PREFIX: &str = "platform:";

    fn new(os: &str, arch: &str) -> Self {
        Self { os: os.to_owned(), arch: arch.to_owned() }
    }

    /// Returns the platform that this code was compiled for.
    pub fn host() -> Self {
        Self::new(std::env::consts::OS, std::env::consts::ARCH)
    }

    /// Reads the platform from the start of an ELF or Mach-O file. Returns `None` for scripts, universal binaries and
    /// other formats.
    pub fn detect(header: &[u8]) -> Option<Self> {
        match header {
            [0x7f, b'E', b'L', b'F', class, order, _, abi, ..] => {
                let machine = [*header.get(18)?, *header.get(19)?];
                let machine = if *order == 2 { u16::from_be_bytes(machine) } else { u16::from_le_bytes(machine) };
                let arch = match (machine, class) {
                    (3, _) => "x86",
                    (21, _) => "powerpc64",
                    (22, _) => "s390x",
                    (40, _) => "arm",
                    (62, _) => "x86_64",
                    (183, _) => "aarch64",
                    (243, 2) => "riscv64",
                    (258, 2) => "loongarch64",
                    _ => return None,
                };
                Some(Self::new(if *abi == 9 { "freebsd" } else { "linux" }, arch))
            }
            [0xcf, 0xfa, 0xed, 0xfe, 7, 0, 0, 1, ..] => Some(Self::new("macos", "x86_64")),
            [0xcf, 0xfa, 0xed, 0xfe, 12, 0, 0, 1, ..] => Some(Self::new("macos", "aarch64")),
            _ => None,
        }
    }

    /// Returns `true` if a machine of this platform can usually run a program built for `program`.
    pub fn runs(&self, program: &Self) -> bool {
        let is_compatible = matches!(
            (&*self.os, &*self.arch, &*program.arch),
            ("linux", "x86_64", "x86") | ("linux", "aarch64", "arm") | ("macos", "aarch64", "x86_64")
        );
        self.os == program.os && (self.arch == program.arch || is_compatible)
    }

    /// Returns the worker tag that allows programs of this platform.
    pub fn tag(&self) -> String {
        format!("{}{self}", Self::TAG_PREFIX)
    }

    /// Parses a tag that [`tag`](Self::tag) returned.
    pub fn from_tag(tag: &str) -> Option<Self> {
        tag.strip_prefix(Self::TAG_PREFIX)?.parse().ok()
    }

    /// Reads a topology description's `platform` key.
    ///
    /// # Errors
    /// Fails if the key is present and is not a platform.
    pub fn of(description: &str) -> Result<Option<Self>, InvalidPlatform> {
        #[derive(Deserialize)]
        struct Listed {
            platform: Value,
        }
        let Ok(Listed { platform }) = serde_json::from_str(description) else { return Ok(None) };
        platform.as_str().unwrap_or_default().parse().map(Some)
    }

    /// Sets a topology description's `platform` key.
    pub fn add_to(&self, description: &mut Value) {
        if let Some(object) = description.as_object_mut() {
            object.insert("platform".to_owned(), self.to_string().into());
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.os, self.arch)
    }
}

impl FromStr for Platform {
    type Err = InvalidPlatform;

    fn from_str(text: &str) -> Result<Self, InvalidPlatform> {
        let is_name = |name: &str| {
            (1..=16).contains(&name.len()) && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        };
        let names = text.split_once('-').filter(|(os, arch)| is_name(os) && is_name(arch));
        names.map(|(os, arch)| Self::new(os, arch)).ok_or_else(|| InvalidPlatform(text.chars().take(64).collect()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn elf(order: u8, machine: [u8; 2]) -> Vec<u8> {
        [&b"\x7fELF\x02"[..], &[order], &[0; 12], &machine].concat()
    }

    fn platform(text: &str) -> Platform {
        text.parse().unwrap()
    }

    #[test]
    fn detects_elf_and_mach_o_headers() {
        for (header, expected) in [
            (elf(1, [62, 0]), Some("linux-x86_64")),
            (elf(1, [183, 0]), Some("linux-aarch64")),
            (elf(2, [0, 22]), Some("linux-s390x")),
            (elf(1, [99, 9]), None),
            (elf(1, [62, 0])[..19].to_vec(), None),
            (vec![0xcf, 0xfa, 0xed, 0xfe, 12, 0, 0, 1], Some("macos-aarch64")),
            (b"#!/bin/sh\nexec word-count\n".to_vec(), None),
            (Vec::new(), None),
        ] {
            assert_eq!(Platform::detect(&header), expected.map(platform), "{header:?}");
        }
    }

    #[test]
    fn a_machine_runs_its_own_and_compatible_programs() {
        for (machine, program, runs) in [
            ("linux-x86_64", "linux-x86_64", true),
            ("linux-x86_64", "linux-x86", true),
            ("linux-x86", "linux-x86_64", false),
            ("linux-x86_64", "linux-aarch64", false),
            ("linux-aarch64", "macos-aarch64", false),
            ("macos-aarch64", "macos-x86_64", true),
        ] {
            assert_eq!(platform(machine).runs(&platform(program)), runs, "{program} on {machine}");
        }
    }

    #[test]
    fn round_trips_through_tags_and_descriptions() {
        let host = Platform::host();
        assert_eq!((Platform::from_tag(&host.tag()), Platform::from_tag("gpu-large")), (Some(host.clone()), None));
        let mut description = json!({ "name": "t" });
        assert_eq!(Platform::of(&description.to_string()), Ok(None));
        host.add_to(&mut description);
        assert_eq!(Platform::of(&description.to_string()), Ok(Some(host)));
        for invalid in [json!(7), json!("linux"), json!("Linux-x86"), json!("a-b-c")] {
            assert!(Platform::of(&json!({ "platform": invalid }).to_string()).is_err(), "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn any_detected_platform_can_be_parsed(rest in prop::collection::vec(any::<u8>(), 0..24)) {
            if let Some(found) = Platform::detect(&[b"\x7fELF", &rest[..]].concat()) {
                prop_assert_eq!(found.to_string().parse(), Ok(found));
            }
        }
    }
}
