package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"

	"tenure"
)

// The same job as two Lua scripts, on one Redis that syncs each write.
var (
	acquire = redis.NewScript(`
local state, result = unpack(redis.call("HMGET", KEYS[1], "state", "result"))
if state then return {state, result} end
redis.call("HSET", KEYS[1], "state", "in_progress", "attempt", ARGV[1])
redis.call("PEXPIRE", KEYS[1], 30000)
return {"acquired"}`)
	complete = redis.NewScript(`
if redis.call("HGET", KEYS[1], "attempt") ~= ARGV[1] then return 0 end
redis.call("HSET", KEYS[1], "state", "complete", "result", ARGV[2])
return redis.call("PEXPIRE", KEYS[1], 86400000)`)
)

type redisServer struct {
	client  *redis.Client
	process *exec.Cmd
	folder  string
}

func startRedis() (*redisServer, error) {
	probe, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	probe.Close()
	_, port, _ := net.SplitHostPort(probe.Addr().String())
	// A connection for each caller, so that as many writes as possible share a sync.
	r := &redisServer{client: redis.NewClient(&redis.Options{Addr: probe.Addr().String(), PoolSize: atOnce})}
	if r.folder, err = os.MkdirTemp("", "tenure-redis-"); err != nil {
		return nil, err
	}
	r.process = exec.Command("redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", r.folder,
		"--save", "", "--appendonly", "yes", "--appendfsync", "always")
	r.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log, err := r.process.StdoutPipe()
	if err := errors.Join(err, r.process.Start()); err != nil {
		return nil, errors.Join(err, os.RemoveAll(r.folder))
	}
	for lines := bufio.NewScanner(log); lines.Scan(); {
		if strings.Contains(lines.Text(), "Ready to accept connections") {
			go io.Copy(io.Discard, log)
			return r, nil
		}
	}
	r.stop()
	return nil, errors.New("redis-server has ended before it was ready")
}

func (r *redisServer) stop() {
	r.client.Close()
	r.process.Process.Kill()
	r.process.Wait()
	os.RemoveAll(r.folder)
}

func (r *redisServer) once(key string, action func()) error {
	keys, attempt := []string{key}, tenure.NewAttempt()
	answer, err := acquire.Run(ctx, r.client, keys, attempt).Slice()
	switch {
	case err != nil || answer[0] == "in_progress":
		return err
	case answer[0] == "complete":
		return json.Unmarshal([]byte(answer[1].(string)), new(struct{}))
	}
	action()
	result, _ := json.Marshal(nil)
	return complete.Run(ctx, r.client, keys, attempt, result).Err()
}
