package wire

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
)

func TestALargeAnswerIsParsedAsByEncodingJSON(t *testing.T) {
	source := rand.NewChaCha8([32]byte{1})
	random := rand.New(source)
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	for range 300 {
		raw := make([]byte, largeBody*3/4+random.IntN(12)-3)
		source.Read(raw)
		body := strings.ReplaceAll(base64.StdEncoding.EncodeToString(raw), "/", pick("/", "/", "/", `\/`, "_"))
		attributes := fmt.Sprintf(`"attributes":{%q:%q}`, pick("body", `a"body`, "name"), pick("", "QUJD", `"body":"`))
		payload := fmt.Sprintf(pick(`%s,"body":"%s"`, `"body":"%[2]s",%[1]s`, `%s,"body": "%s"`), attributes, body)
		text := fmt.Appendf(nil, `{"holder":%q,"payload":{%s},"token":7}`, pick("a", `"body":"`), payload)
		if random.IntN(8) == 0 {
			text = text[:len(text)-random.IntN(40)]
		}
		var got, want Answer
		err, wantErr := parseAnswer(text, &got), json.Unmarshal(text, &want)
		if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(got, want) {
			t.Fatalf("%.90s: %v, expected %v", text, err, wantErr)
		}
	}
}
