//! Checks that this machine can execute a package.
//!
//! The C library hands a file that the kernel refuses to `/bin/sh`, which would only report a syntax error.

use std::io::Read as _;
use std::path::Path;

use squall_types::cluster::Platform;
use squall_types::codes;

use crate::core::StartError;

/// Checks the program's header. The worker's `tags` may allow further platforms, for machines that emulate them.
pub(crate) fn check_platform(program: &Path, tags: &[String]) -> Result<(), StartError> {
    let mut header = Vec::new();
    let read = std::fs::File::open(program).and_then(|file| file.take(Platform::HEADER_BYTES).read_to_end(&mut header));
    read.map_err(|error| StartError::Package(error.to_string()))?;
    mismatch(&header, &Platform::host(), tags).map_or(Ok(()), |cause| Err(StartError::System(cause)))
}

fn mismatch(header: &[u8], host: &Platform, tags: &[String]) -> Option<String> {
    let built_for = match Platform::detect(header) {
        Some(platform) if host.runs(&platform) || tags.contains(&platform.tag()) => return None,
        Some(platform) => platform.to_string(),
        None if header.starts_with(b"MZ") => "Windows".to_owned(),
        None => return None,
    };
    Some(format!("{}: the program is built for {built_for}, but this worker runs {host}", codes::WRONG_PLATFORM))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_program_is_explained_unless_a_tag_allows_it() {
        let (host, arm) = ("linux-x86_64".parse().unwrap(), [&b"\x7fELF\x02\x01"[..], &[0; 12], &[183, 0]].concat());
        let cause = "SQ8028: the program is built for linux-aarch64, but this worker runs linux-x86_64";
        assert_eq!(mismatch(&arm, &host, &[]).as_deref(), Some(cause));
        assert_eq!(mismatch(&arm, &host, &["platform:linux-aarch64".to_owned()]), None);
        assert!(mismatch(b"MZ\x90\0", &host, &[]).is_some_and(|cause| cause.contains("Windows")));
        assert_eq!(mismatch(b"#!/bin/sh\n", &host, &[]), None);
        assert_eq!(check_platform(&std::env::current_exe().unwrap(), &[]), Ok(()));
    }
}
