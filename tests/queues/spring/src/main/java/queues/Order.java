package queues;

record Order(String id, int amount) {}
