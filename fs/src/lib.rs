//! Client library for Cairn, a distributed store for immutable blobs.
//!
//! # Example
//!
//! Add the library without its default features, which build the `cairn` program and its daemons:
//!
//! ```toml
//! [dependencies]
//! cairn-fs = { git = "file:///path/to/cairn", default-features = false }
//! futures-util = "0.3"
//! tokio = { version = "1", features = ["io-util", "macros", "rt-multi-thread"] }
//! ```
//!
//! Start a local cluster with `cairn dev`, set `CAIRN_MASTERS` to the addresses on its `Masters` line, and run:
//!
//! ```no_run
//! use cairn_fs::client::{Client, ClientOptions};
//! use futures_util::TryStreamExt;
//! use tokio::io::{AsyncReadExt, AsyncWriteExt};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let masters = std::env::var("CAIRN_MASTERS")?.split(',').map(String::from).collect();
//!     let client = Client::connect(ClientOptions::new(masters, "example")).await?;
//!     let blobs = client.blobs();
//!
//!     blobs.put("hello.txt", "Hello, world").await?;
//!     assert_eq!(blobs.get("hello.txt", 7..).await?, "world");
//!
//!     // Large blobs are streamed. The blob becomes visible when it is committed.
//!     let mut writer = blobs.writer("large.txt")?;
//!     writer.write_all(&vec![b'x'; 10 << 20]).await?;
//!     writer.commit().await?;
//!     let mut start = [0; 3];
//!     blobs.reader("large.txt").await?.read_exact(&mut start).await?;
//!     assert_eq!(&start, b"xxx");
//!
//!     let mut listing = blobs.list("*.txt");
//!     while let Some((key, entry)) = listing.try_next().await? {
//!         println!("{key}: {} bytes", entry.size_bytes);
//!     }
//!
//!     blobs.delete("hello.txt").await?;
//!     blobs.delete("large.txt").await?;
//!     client.close().await;
//!     Ok(())
//! }
//! ```
//!
//! [`client::Blobs`] has these basic calls. [`client::Client`] adds conditional writes, renames, watches, a key-value
//! service and administration. All calls need a Tokio runtime.
//!
//! # Secured clusters
//!
//! A secured cluster requires an access key, which `cairn access-key create` writes to a file:
//!
//! ```no_run
//! use cairn_fs::client::{Client, ClientOptions, Credentials, Protection};
//!
//! # async fn connect() -> Result<(), Box<dyn std::error::Error>> {
//! let mut options = ClientOptions::new(vec!["master-1:7001".to_owned()], "thumbnail service");
//! let credentials = Credentials::read("web.pem".as_ref())?;
//! let accepts_plaintext = false; // Only daemons accept connections.
//! options.protection = Some(Protection::new(&credentials, accepts_plaintext)?);
//! let client = Client::connect(options).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Errors
//!
//! Each call retries until [`client::ClientOptions::deadline`], so a master failover or a failed node is normally not
//! visible. If a call still fails, [`client::ClientError::is_retryable`] says whether to repeat it later. A failed
//! write changes nothing, except that after [`client::ClientError::OutcomeUnknown`] the whole new blob may have been
//! committed.
//!
//! # Features
//!
//! | feature | default | adds |
//! |---|---|---|
//! | `fuse` | yes | the modules `fuse` and `filesystem`, which mount a cluster; depends on fuser |
//! | `cli` | yes | the `cairn` program with its daemons; depends on RocksDB, openraft and clap, and implies `fuse` |
//! | `s3` | yes | the S3 gateway of the `cairn` program; depends on s3s, and implies `cli` |
//! | `jemalloc` | no | jemalloc as the allocator of the `cairn` program, as in the packages |
//!
//! The library runs on Linux, and its build needs a C compiler. It selects its Reed-Solomon kernel at run time.

#[cfg(feature = "cli")]
#[doc(hidden)]
pub use cairn_cli as cli;
#[doc(inline)]
pub use cairn_client::{self as client, cache};
#[cfg(feature = "fuse")]
#[doc(inline)]
pub use cairn_mount::{filesystem, fuse};
