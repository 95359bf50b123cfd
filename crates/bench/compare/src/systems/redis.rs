//! Redis, which syncs its log before each response. With replicas, each call also waits until one of
//! them has synced, as a majority of three nodes would.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, FromRedisValue, Script, ScriptInvocation, Value};
use tenure_bench::{Acquired, CLIENTS_MAX, Expiring, LEASE_MS, System};

use super::{CALL_WITHIN, Peer, Programs, TTL, complete, in_path, replayed};
use crate::processes::{Processes, ports_are_free};

const PORT: u16 = 16_379;

/// Acquires an absent key with a fresh token, or reads the record.
const ACQUIRE: &str = "\
local found = redis.call('GET', KEYS[1])
if found then return found end
local token = redis.call('INCR', 'token')
redis.call('SET', KEYS[1], 'P' .. token, 'PX', ARGV[1])
return token";
const COMPLETE: &str = "\
if redis.call('GET', KEYS[1]) ~= 'P' .. ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])
return 1";
const EXTEND: &str = "\
if redis.call('GET', KEYS[1]) ~= 'P' .. ARGV[1] then return 0 end
return redis.call('PEXPIRE', KEYS[1], ARGV[2])";

#[derive(Debug)]
pub(crate) struct Redis<const REPLICAS: u16 = 0> {
    processes: Processes,
}

impl<const REPLICAS: u16> Peer for Redis<REPLICAS> {
    type Driver = Connection;
    /// WAITAOF blocks its connection, so clients that shared one would wait for each other.
    const CONNECTIONS: usize = if REPLICAS == 0 { 16 } else { CLIENTS_MAX as usize };

    async fn start(_programs: &Programs, directory: &Path) -> anyhow::Result<Self> {
        ports_are_free(PORT..=PORT + REPLICAS)?;
        let mut processes = Processes::new(directory)?;
        for port in PORT..=PORT + REPLICAS {
            let data = directory.join(port.to_string());
            std::fs::create_dir(&data)?;
            let mut server = Command::new(in_path("redis-server")?);
            server.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]);
            server.args(["--appendonly", "yes", "--appendfsync", "always", "--dir"]).arg(data);
            if port != PORT {
                server.args(["--replicaof", "127.0.0.1", &PORT.to_string()]);
            }
            processes.spawn(&format!("redis-{port}"), &mut server)?;
        }
        processes.until(async || all_have_synced(REPLICAS).await).await?;
        Ok(Self { processes })
    }

    fn pids(&self) -> Vec<u32> {
        self.processes.pids()
    }

    async fn connect(
        &self,
        connections: usize,
        _reads_first: bool,
        payload: &[u8],
    ) -> anyhow::Result<Vec<Arc<Connection>>> {
        let mut connected = Vec::new();
        for _ in 0..connections {
            let connection = Connection {
                redis: connect().await?,
                acquire: Script::new(ACQUIRE),
                complete: Script::new(COMPLETE),
                extend: Script::new(EXTEND),
                payload: payload.to_vec(),
                is_replicated: REPLICAS > 0,
            };
            // A pipeline does not load a missing script.
            for script in [&connection.acquire, &connection.complete, &connection.extend] {
                script.load_async(&mut connection.redis.clone()).await?;
            }
            connected.push(Arc::new(connection));
        }
        Ok(connected)
    }
}

async fn all_have_synced(replicas: u16) -> anyhow::Result<()> {
    let mut redis = connect().await?;
    if replicas > 0 {
        let mut write = redis::pipe();
        write.set("token", 0).ignore().cmd("WAITAOF").arg(&[1, replicas, 1000]);
        let ((_, synced),): ((u16, u16),) = write.query_async(&mut redis).await?;
        ensure!(synced == replicas, "{synced} of {replicas} replicas have synced");
    }
    Ok(())
}

async fn connect() -> anyhow::Result<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_response_timeout(Some(CALL_WITHIN))
        .set_connection_timeout(Some(CALL_WITHIN));
    let client = Client::open(format!("redis://127.0.0.1:{PORT}/"))?;
    Ok(client.get_multiplexed_async_connection_with_config(&config).await?)
}

pub(crate) struct Connection {
    redis: MultiplexedConnection,
    acquire: Script,
    complete: Script,
    extend: Script,
    payload: Vec<u8>,
    is_replicated: bool,
}

impl Connection {
    async fn call<T: FromRedisValue>(&self, script: &ScriptInvocation<'_>) -> anyhow::Result<T> {
        let mut redis = self.redis.clone();
        if !self.is_replicated {
            return Ok(script.invoke_async(&mut redis).await?);
        }
        let mut calls = redis::pipe();
        calls.invoke_script(script).cmd("WAITAOF").arg(&[1, 1, 0]).ignore();
        let (result,) = calls.query_async(&mut redis).await?;
        Ok(result)
    }
}

impl System for Connection {
    type Held = i64;

    async fn acquire(&self, key: &str) -> anyhow::Result<Acquired<i64>> {
        let found: Value = self.call(self.acquire.key(key).arg(LEASE_MS)).await?;
        if let Value::Int(token) = found {
            return Ok(Acquired::Held(token));
        }
        let Value::BulkString(value) = found else {
            bail!("unexpected answer to an acquire: {found:?}")
        };
        Ok(Acquired::Replayed(replayed(&value)?))
    }

    async fn complete(&self, key: &str, token: i64) -> anyhow::Result<()> {
        self.store(key, token, self.payload.clone(), TTL).await
    }

    async fn extend(&self, key: &str, token: &mut i64) -> anyhow::Result<()> {
        let done: i64 = self.call(self.extend.key(key).arg(*token).arg(LEASE_MS)).await?;
        ensure!(done == 1, "the lease is lost");
        Ok(())
    }
}

impl Expiring for Connection {
    async fn store(
        &self,
        key: &str,
        token: i64,
        result: Vec<u8>,
        ttl: Duration,
    ) -> anyhow::Result<()> {
        let mut call = self.complete.key(key);
        call.arg(token).arg(complete(&result, ttl)).arg(u64::try_from(ttl.as_millis())?);
        let done: i64 = self.call(&call).await?;
        ensure!(done == 1, "the lease is lost");
        Ok(())
    }
}
