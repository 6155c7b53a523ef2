// The worker compresses the files of each job. `quorate work files --http http://localhost:8080/ --http-files` sends the jobs.
package main

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"path/filepath"

	"example.com/quorate-examples/internal/quorate"
)

func main() {
	address := quorate.Setting("HOST", "127.0.0.1") + ":" + quorate.Setting("PORT", "8080")
	log.Fatal(http.ListenAndServe(address, http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		count, err := runJob(request)
		if err != nil {
			http.Error(response, err.Error(), http.StatusInternalServerError) // The job gets another attempt.
			return
		}
		json.NewEncoder(response).Encode(map[string]int{"files": count})
	})))
}

// runJob returns the number of files.
func runJob(request *http.Request) (int, error) {
	// The body is the payload of the job. Go notices a closed connection only after the body is read.
	_, bodyErr := io.Copy(io.Discard, request.Body)
	input, inputErr := url.PathUnescape(request.Header.Get("Work-Input-Dir"))
	output, outputErr := url.PathUnescape(request.Header.Get("Work-Output-Dir"))
	if err := errors.Join(bodyErr, inputErr, outputErr); err != nil {
		return 0, err
	}
	if input == "" {
		return 0, errors.New("the request has no files; start the worker with --http-files")
	}
	files, err := os.ReadDir(input)
	if err != nil {
		return 0, err
	}
	for _, file := range files {
		if err := compress(request.Context(), filepath.Join(input, file.Name()), filepath.Join(output, file.Name()+".gz")); err != nil {
			return 0, err
		}
	}
	return len(files), nil
}

func compress(ctx context.Context, from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	// A closed connection means that the job must stop. It cancels the context, and the next read then fails.
	defer context.AfterFunc(ctx, func() { source.Close() })()
	target, err := os.Create(to)
	if err != nil {
		return err
	}
	writer := gzip.NewWriter(target)
	_, err = io.Copy(writer, source)
	return errors.Join(err, writer.Close(), target.Close())
}
