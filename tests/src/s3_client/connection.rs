//! HTTP/1.1 framing on a TCP connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};

use super::S3Error;
use super::response::Response;

/// Timeout for each read and write. It exceeds the soak test's longest outage plus the gateway's own timeouts.
const IO_TIMEOUT: Duration = Duration::from_mins(2);
const READ_BUFFER_BYTES: usize = 256 << 10;
/// A body up to this size is sent in one write with its head, so that the server wakes only once.
const MAX_JOINED_BODY_BYTES: usize = 16 << 10;
const MAX_LINE_BYTES: u64 = 16 << 10;
const MAX_HEADERS: usize = 100;

#[derive(Debug)]
pub(super) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(super) fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, IO_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        Ok(Self(BufReader::with_capacity(READ_BUFFER_BYTES, stream)))
    }

    /// Returns false if the server has closed the connection since the last response.
    pub(super) fn is_idle(&self) -> bool {
        recv(self.0.get_ref().as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT) == Err(Errno::EAGAIN)
    }

    pub(super) fn send(&mut self, head: &str, body: &[u8]) -> io::Result<()> {
        let stream = self.0.get_mut();
        if body.len() <= MAX_JOINED_BODY_BYTES {
            return stream.write_all(&[head.as_bytes(), body].concat());
        }
        stream.write_all(head.as_bytes())?;
        stream.write_all(body)
    }

    pub(super) fn read_head(&mut self) -> Result<Response, S3Error> {
        let line = self.read_line()?;
        let status = line.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
        let status = status.ok_or_else(|| S3Error::InvalidResponse(format!("the status line is {line:?}")))?;
        Ok(Response { status, lines: self.read_headers()? })
    }

    /// Passes the body to `receive` piece by piece. Fails if the connection ends first.
    pub(super) fn read_body(&mut self, response: &Response, receive: &mut dyn FnMut(&[u8])) -> Result<(), S3Error> {
        if response.header("transfer-encoding") != Some("chunked") {
            return self.read_exactly(response.content_length()?, receive);
        }
        loop {
            let line = self.read_line()?;
            match usize::from_str_radix(line.trim_ascii(), 16) {
                Ok(0) => return self.read_headers().map(drop),
                Ok(length) => self.read_exactly(length, receive)?,
                Err(_) => return Err(S3Error::InvalidResponse(format!("the chunk size is {line:?}"))),
            }
            self.read_line()?;
        }
    }

    fn read_headers(&mut self) -> Result<Vec<String>, S3Error> {
        let mut lines = Vec::new();
        while lines.len() <= MAX_HEADERS {
            let line = self.read_line()?;
            if line == "\r\n" {
                return Ok(lines);
            }
            lines.push(line);
        }
        Err(S3Error::InvalidResponse(format!("more than {MAX_HEADERS} headers")))
    }

    fn read_line(&mut self) -> Result<String, S3Error> {
        let (mut line, mut limited) = (String::new(), (&mut self.0).take(MAX_LINE_BYTES));
        limited.read_line(&mut line).map_err(S3Error::Broken)?;
        match line.as_bytes().last() {
            Some(b'\n') => Ok(line),
            _ if limited.limit() == 0 => {
                Err(S3Error::InvalidResponse(format!("a line exceeds {MAX_LINE_BYTES} bytes")))
            }
            _ => Err(S3Error::Broken(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    fn read_exactly(&mut self, mut length: usize, receive: &mut dyn FnMut(&[u8])) -> Result<(), S3Error> {
        while length > 0 {
            let buffered = match self.0.fill_buf() {
                Ok([]) => return Err(S3Error::Broken(io::ErrorKind::UnexpectedEof.into())),
                Ok(buffered) => buffered,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(S3Error::Broken(error)),
            };
            let count = buffered.len().min(length);
            receive(&buffered[..count]);
            self.0.consume(count);
            length -= count;
        }
        Ok(())
    }
}
