<?php
// The queues of Laravel, with its default prefix. See README.md.

require "Illuminate/Queue/autoload.php";
require "Illuminate/Redis/autoload.php";

$container = new Illuminate\Container\Container();
$settings = ["options" => ["prefix" => "laravel_database_"], "default" => ["host" => getenv("HOST"), "port" => (int) getenv("PORT")]];
$queue = new Illuminate\Queue\RedisQueue(new Illuminate\Redis\RedisManager($container, "phpredis", $settings));
$queue->setContainer($container);
$names = ["default", "mail", "video"];

for ($number = (int) getenv("FIRST"); $argv[1] == "work" || !file_exists("stop"); $number++) {
    if ($argv[1] == "send") {
        $queue->push("job", [$number, "data-$number"], $names[$number % 3]);
        file_put_contents("events", "sent $number\n", FILE_APPEND);
        usleep(30000);
    } elseif ($job = $queue->pop($names[$number % 3])) {
        file_put_contents("events", "done " . implode(" ", $job->payload()["data"]) . "\n", FILE_APPEND);
        $job->delete();
    } else {
        usleep(10000);
    }
}
