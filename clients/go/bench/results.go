package main

// Times serial calls with results of 1 kB to 900 kB, beside the same requests written by hand.
//
// The plain side is the least that a program can do: encoding/json for the result, base64 because the
// API needs it, and net/http to the leader. No JSON codec passes over the base64. The two sides take
// turns call by call. A size is that of the stored JSON, where bytes are base64.

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"tenure"
)

const line = "The parcel left the depot at noon, and the driver noted \"nobody at home\".\n"

// sizes has the number of keys for each size. The first fifth only warms up.
var sizes = []struct{ bytes, calls int }{{1000, 500}, {100_000, 100}, {900_000, 25}}

type row struct {
	ID       int      `json:"id"`
	Customer string   `json:"customer"`
	Email    string   `json:"email"`
	Cents    int      `json:"cents"`
	Weight   float64  `json:"weight"`
	Paid     bool     `json:"paid"`
	Note     *string  `json:"note"`
	Tags     []string `json:"tags"`
}

func newRow(n int) row {
	return row{n, fmt.Sprint("customer-", n), fmt.Sprintf("user%d@example.com", n), n * 37 % 100_000,
		float64(n%400) + 0.25, n%2 == 0, nil, []string{"retail", "priority"}}
}

type tree struct {
	Name  string    `json:"name"`
	At    []float64 `json:"at"`
	Inner *tree     `json:"inner"`
}

func newTree(n int) (top *tree) {
	for at := n + 6; at >= n; at-- {
		top = &tree{fmt.Sprint("Zürich 東京 ", at), []float64{math.Sqrt(float64(at) + 0.5)}, top}
	}
	return top
}

func listOf[T any](item func(int) T) func(int) []T {
	return func(size int) (items []T) {
		for size > 0 {
			items = append(items, item(len(items)))
			size -= jsonSize(items[len(items)-1]) + 1
		}
		return items
	}
}

func jsonSize(value any) int {
	text, _ := json.Marshal(value)
	return len(text)
}

func newText(size int) string { return strings.Repeat(line, size/(jsonSize(line)-2)) }

func newBytes(size int) []byte {
	made := make([]byte, size*3/4)
	rand.Read(made)
	return made
}

func post(url string, body []byte) ([]byte, error) {
	response, err := http.Post(url, "application/json", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	answer := bytes.NewBuffer(make([]byte, 0, response.ContentLength+bytes.MinRead))
	if _, err = answer.ReadFrom(response.Body); err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, answer)
	}
	return answer.Bytes(), err
}

// plainOnce is Once without retries, heartbeats, or any check of the value.
func plainOnce[T any](leader, key string, value T) (stored T, err error) {
	name := fmt.Sprintf(`"scope":"bench","key":%q`, key)
	answer, err := post("http://"+leader+"/v1/acquire", []byte("{"+name+"}"))
	if err != nil {
		return stored, err
	}
	if _, rest, isReplay := bytes.Cut(answer, []byte(`"body":"`)); isReplay {
		text, err := base64.StdEncoding.AppendDecode(nil, rest[:bytes.IndexByte(rest, '"')])
		if err == nil {
			err = json.Unmarshal(text, &stored)
		}
		return stored, err
	}
	var grant struct{ Token uint64 }
	if err := json.Unmarshal(answer, &grant); err != nil {
		return stored, err
	}
	text, err := json.Marshal(value)
	if err != nil {
		return stored, err
	}
	body := fmt.Appendf(nil, `{%s,"token":%d,"payload":{"type":"application/json","body":"`, name, grant.Token)
	_, err = post("http://"+leader+"/v1/complete", append(base64.StdEncoding.AppendEncode(body, text), `"}}`...))
	return value, err
}

// samples has the milliseconds of time and of CPU that calls took.
type samples struct{ took, cpu []float64 }

func (s *samples) medians() (took, cpu float64) {
	of := func(all []float64) float64 {
		warm := slices.Sorted(slices.Values(all[len(all)/5:]))
		return warm[len(warm)/2]
	}
	return of(s.took), of(s.cpu)
}

func reportKind[T any](client *tenure.Client, leader, kind string, ofSize func(int) T) error {
	for _, size := range sizes {
		value := ofSize(size.bytes)
		sides := [2]func(key string) (T, error){
			func(key string) (T, error) {
				result, err := tenure.Once(ctx, client, "bench", key, func(context.Context, *tenure.Lease) (T, error) { return value, nil })
				return result.Value, err
			},
			func(key string) (T, error) { return plainOnce(leader, "plain-"+key, value) },
		}
		var all [2][2]samples // for first calls and replays, and each side
		for turn := range size.calls {
			key := rand.Text()
			for call := range all {
				for _, side := range []int{turn % 2, 1 - turn%2} {
					used, began := cpuTime(), time.Now()
					returned, err := sides[side](key)
					s := &all[call][side]
					s.took, s.cpu = append(s.took, time.Since(began).Seconds()*1000), append(s.cpu, (cpuTime()-used).Seconds()*1000)
					if err != nil {
						return err
					}
					if turn == 0 && !reflect.DeepEqual(returned, value) {
						return fmt.Errorf("%s came back as another value", kind)
					}
				}
			}
		}
		for call, name := range []string{"first", "replay"} {
			ours, ourCPU := all[call][0].medians()
			plain, plainCPU := all[call][1].medians()
			fmt.Printf("| %s, %d kB | %s | %.2f | %.2f | %.2f | %.2f |\n", kind, size.bytes/1000, name, ours, plain, ours/plain, ourCPU/plainCPU)
		}
	}
	return nil
}

func reportResults(client *tenure.Client, leader string, kinds []string) (err error) {
	fmt.Println("| Go, result | call | Tenure, ms | plain, ms | ratio | ratio of client CPU |")
	fmt.Println("|---|---|---|---|---|---|")
	for _, kind := range kinds {
		switch kind {
		case "rows":
			err = reportKind(client, leader, kind, listOf(newRow))
		case "text":
			err = reportKind(client, leader, kind, newText)
		case "bytes":
			err = reportKind(client, leader, kind, newBytes)
		case "nested":
			err = reportKind(client, leader, kind, listOf(newTree))
		default:
			err = fmt.Errorf("the kinds are rows, text, bytes and nested, not %q", kind)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
