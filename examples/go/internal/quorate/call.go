// Package quorate sends requests to Quorate. QUORATE_SERVERS_TOKEN_FILE names a token, and SSL_CERT_FILE a certificate authority.
package quorate

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

// Problem is an error response. With the outcome "rejected", the same request would fail again.
type Problem struct{ Code, Detail, Outcome string }

func (problem *Problem) Error() string { return problem.Detail }

// Request is a request that is safe to repeat.
type Request struct {
	Method string
	Path   string // What follows /v1/
	Body   any    // An *io.SectionReader is sent as it is, and everything else as JSON.
	Key    string // The Idempotency-Key, if any
}

// Setting returns a variable of the environment, or a default.
func Setting(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}

// Call decodes the response into result. It tries the servers, which are separated by commas, in turn for a minute.
func Call(servers string, request Request, result any) error {
	urls := strings.Split(servers, ",")
	deadline := time.Now().Add(time.Minute)
	for attempt := 0; ; attempt++ {
		err := send(urls[attempt%len(urls)], request, result)
		var problem *Problem
		if err == nil || errors.As(err, &problem) && problem.Outcome == "rejected" || time.Now().After(deadline) {
			return err
		}
		log.Printf("%s %s: %v; retrying", request.Method, request.Path, err)
		time.Sleep(500 * time.Millisecond)
	}
}

var client = http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, ResponseHeaderTimeout: 40 * time.Second}}

func send(server string, request Request, result any) error {
	outgoing, err := build(server, request)
	if err != nil {
		return err
	}
	response, err := client.Do(outgoing)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= 300 {
		problem := Problem{Detail: response.Status}
		_ = json.NewDecoder(response.Body).Decode(&problem) // The error of a proxy is not JSON.
		return &problem
	}
	if result == nil {
		return nil
	}
	return json.NewDecoder(response.Body).Decode(result)
}

func build(server string, request Request) (*http.Request, error) {
	header := http.Header{}
	var body io.Reader
	if file, isFile := request.Body.(*io.SectionReader); isFile {
		body = io.NewSectionReader(file, 0, file.Size()) // Each attempt starts at the beginning.
	} else if request.Body != nil {
		text, err := json.Marshal(request.Body)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(text)
		header.Set("Content-Type", "application/json")
	}
	if request.Key != "" {
		header.Set("Idempotency-Key", request.Key)
	}
	if path := os.Getenv("QUORATE_SERVERS_TOKEN_FILE"); path != "" {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		token, _, _ := strings.Cut(string(text), "\n")
		header.Set("Authorization", "Bearer "+strings.TrimSpace(token))
	}
	outgoing, err := http.NewRequest(request.Method, server+"/v1/"+request.Path, body)
	if err == nil {
		outgoing.Header = header
	}
	return outgoing, err
}
