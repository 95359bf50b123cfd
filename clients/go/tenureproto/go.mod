module tenure/tenureproto

go 1.27

require (
	google.golang.org/protobuf v1.36.12
	tenure v0.0.0
)

replace tenure => ../
