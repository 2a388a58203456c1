/// Returns the name of this host, or an empty text if the kernel reports none.
pub fn host_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().trim().to_owned()
}
