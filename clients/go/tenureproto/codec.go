// Package tenureproto stores protobuf messages in their binary form. Unlike [tenure.JSON], that keeps
// oneofs, unknown fields, extensions and the fields of the opaque API.
package tenureproto

import (
	"fmt"
	"reflect"

	"google.golang.org/protobuf/proto"

	"tenure"
)

// Codec is a [tenure.Codec] that stores a [proto.Message] result as protobuf. It uses [tenure.JSON]
// for other results, and to decode records that contain JSON.
var Codec tenure.Codec = codec{}

const (
	mediaType = "application/x-protobuf"
	// nameAttribute has the message's full name, because its bytes would parse as many other types.
	nameAttribute = "message"
)

type codec struct{}

func (codec) Encode(v any) (*tenure.Payload, error) {
	message, ok := v.(proto.Message)
	if !ok || !message.ProtoReflect().IsValid() {
		return tenure.JSON.Encode(v)
	}
	body, err := proto.Marshal(message)
	if err != nil {
		return nil, err
	}
	attributes := map[string]string{nameAttribute: string(proto.MessageName(message))}
	return &tenure.Payload{Type: mediaType, Body: body, Attributes: attributes}, nil
}

func (codec) Decode(p *tenure.Payload, v any) error {
	if _, isUnit := v.(*struct{}); isUnit || p.Type != mediaType {
		return tenure.JSON.Decode(p, v)
	}
	if target := reflect.Indirect(reflect.ValueOf(v)); target.Kind() == reflect.Pointer {
		target.Set(reflect.New(target.Type().Elem()))
		v = target.Interface()
	}
	message, ok := v.(proto.Message)
	if name := p.Attributes[nameAttribute]; !ok || name != "" && name != string(proto.MessageName(message)) {
		return fmt.Errorf("cannot decode the protobuf message %q into %T", name, v)
	}
	return proto.Unmarshal(p.Body, message)
}
