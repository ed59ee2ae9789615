//! A small client of etcd's JSON gateway.
//!
//! Keys and values are written in base64 as they are sent, so their lengths are multiples of four.

#![allow(dead_code, unreachable_pub, reason = "each test program uses its part")]

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use crate::support::TIMEOUT;

/// The address of one node's etcd port.
#[derive(Clone)]
pub struct Etcd(pub String);

/// The messages of one answer.
pub struct Messages(Lines<BufReader<TcpStream>>);

impl Etcd {
    /// Sends a request, without waiting for the answer.
    pub async fn send(&self, path: &str, request: Value) -> Result<Messages> {
        self.send_with("", path, request).await
    }

    /// The same with further headers, each of which ends with a line break.
    pub async fn send_with(&self, headers: &str, path: &str, request: Value) -> Result<Messages> {
        let body = request.to_string();
        let length = body.len();
        // With HTTP/1.0 the answer is not cut into chunks.
        let head =
            format!("POST /v3/{path} HTTP/1.0\r\nhost: {}\r\ncontent-length: {length}", self.0);

        let mut stream = TcpStream::connect(&self.0).await?;
        stream.write_all(format!("{head}\r\n{headers}\r\n{body}").as_bytes()).await?;
        Ok(Messages(BufReader::new(stream).lines()))
    }

    pub async fn call(&self, path: &str, request: Value) -> Result<Value> {
        self.send(path, request).await?.next().await
    }

    /// Returns the revision of the put.
    pub async fn put(&self, key: &str, value: &str) -> Result<i64> {
        let answer = self.call("kv/put", json!({"key": key, "value": value})).await?;
        Ok(number(&answer["header"]["revision"]))
    }

    /// Returns the key with its value and revisions, or null.
    pub async fn get(&self, key: &str) -> Result<Value> {
        Ok(self.call("kv/range", json!({"key": key})).await?["kvs"][0].clone())
    }

    /// Grants a lease, and attaches a key to it.
    pub async fn lease(&self, id: i64, seconds: i64, key: &str) -> Result<()> {
        self.call("lease/grant", json!({"ID": id, "TTL": seconds})).await?;
        self.call("kv/put", json!({"key": key, "lease": id})).await.map(drop)
    }

    /// Returns the TTL that the keep-alive has confirmed.
    pub async fn keep_alive(&self, id: i64) -> Result<i64> {
        Ok(number(&self.call("lease/keepalive", json!({"ID": id})).await?["TTL"]))
    }

    pub async fn wait_until_deleted(&self, key: &str) -> Result<()> {
        eventually(async || {
            ensure!(self.get(key).await?.is_null(), "{key} still exists");
            Ok(())
        })
        .await
    }
}

impl Messages {
    /// Returns the next message. An error of the server becomes an error with its text.
    pub async fn next(&mut self) -> Result<Value> {
        loop {
            let line =
                timeout(TIMEOUT, self.0.next_line()).await??.context("the answer has ended")?;
            if !line.starts_with('{') {
                continue;
            }

            let mut message: Value = serde_json::from_str(&line)?;
            if let Some(text) = message["message"].as_str().or(message["error"]["message"].as_str())
            {
                bail!("{text}");
            }
            return Ok(message.get_mut("result").map(Value::take).unwrap_or(message));
        }
    }
}

/// Reads a number of 64 bits, which is a string, or missing if it is 0.
pub fn number(value: &Value) -> i64 {
    value.as_str().map_or(0, |text| text.parse().expect("a number"))
}

/// Repeats an attempt until it succeeds.
pub async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(50)).await,
            result => return result,
        }
    }
}
