// The producer uploads the files in its arguments, enqueues a job for each in the queue "files", and waits for the results.
package main

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/url"
	"os"
	"path/filepath"

	"example.com/quorate-examples/internal/quorate"
)

var servers = quorate.Setting("QUORATE_SERVERS", "http://127.0.0.1:7072")

type object = map[string]any

type job struct {
	ID, State string
	Result    json.RawMessage
}

func main() {
	var ids []string
	for _, path := range os.Args[1:] {
		id, err := enqueue(path)
		if err != nil {
			log.Fatalf("%s: %v", path, err)
		}
		ids = append(ids, id)
	}
	code := 0
	for index, id := range ids {
		var found job
		for found.State != "completed" && found.State != "dead" && found.State != "cancelled" {
			if err := quorate.Call(servers, quorate.Request{Method: "GET", Path: "jobs/" + id + "?wait_ms=30000"}, &found); err != nil {
				log.Fatalf("%s: %v", id, err)
			}
		}
		fmt.Println(os.Args[1+index], id, found.State, string(found.Result))
		if found.State != "completed" {
			code = 1
		}
	}
	os.Exit(code)
}

// enqueue returns the ID of a new job for a file.
func enqueue(path string) (string, error) {
	input, err := upload(path)
	if err != nil {
		return "", err
	}
	key := make([]byte, 16) // With a key, a repeated request adds no second job.
	if _, err := rand.Read(key); err != nil {
		return "", err
	}
	body := object{"payload": object{"name": filepath.Base(path)}, "inputs": []object{input}}
	request := quorate.Request{Method: "POST", Path: "queues/files/jobs", Body: body, Key: hex.EncodeToString(key)}
	var enqueued struct{ Jobs []job }
	if err := quorate.Call(servers, request, &enqueued); err != nil {
		return "", err
	}
	return enqueued.Jobs[0].ID, nil
}

// upload returns the reference to a copy of a file in the blob store.
func upload(path string) (object, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	hash := sha256.New()
	size, err := io.Copy(hash, file)
	if err != nil {
		return nil, err
	}
	sum := hex.EncodeToString(hash.Sum(nil))
	var target struct {
		URI    string
		Stored bool
	}
	body := object{"name": filepath.Base(path), "sha256": sum, "size": size}
	err = quorate.Call(servers, quorate.Request{Method: "POST", Path: "blob-store/uploads", Body: body}, &target)
	if err == nil && !target.Stored {
		route := "blobs/" + url.PathEscape(target.URI) + "?sha256=" + sum
		err = quorate.Call(servers, quorate.Request{Method: "PUT", Path: route, Body: io.NewSectionReader(file, 0, size)}, nil)
	}
	return object{"uri": target.URI, "sha256": sum, "size": size}, err
}
