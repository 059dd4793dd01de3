<?php
// The sessions of PHP with phpredis, with locks. See README.md.

ini_set("session.save_handler", "redis");
ini_set("session.save_path", "tcp://" . getenv("HOST") . ":" . getenv("PORT"));
ini_set("redis.session.locking_enabled", "1");

for ($number = (int) getenv("FIRST"); !file_exists("stop"); $number++) {
    session_id("session$number");
    session_start();
    $_SESSION["data"] = "data-$number";
    session_write_close();
    $_SESSION = [];
    session_start();
    file_put_contents("events", "sent $number\ndone $number {$_SESSION["data"]}\n", FILE_APPEND);
    session_write_close();
    usleep(30000);
}
