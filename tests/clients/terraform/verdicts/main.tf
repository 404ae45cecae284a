# Resources that apply and that fail, for comparison with `quorate check`. Nothing depends on one that fails.

terraform {
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.0" }
  }
}

provider "aws" {
  skip_metadata_api_check = true
  # The Go SDK sometimes closes its own connection during a response, and relies on a retry (aws-sdk-go-v2 issue 2737).
  max_retries = 3
}

locals {
  role = "arn:aws:iam::000000000000:role/main"
}

resource "aws_sqs_queue" "main" {}

resource "aws_db_subnet_group" "main" {
  subnet_ids = [aws_subnet.main.id]
}

resource "aws_codedeploy_app" "main" {
  name = "main"
}

resource "aws_launch_template" "main" {}

resource "aws_placement_group" "main" {
  name     = "main"
  strategy = "spread"
}

resource "aws_cloudwatch_event_bus" "main" {
  name = "other"
}

resource "aws_iam_service_linked_role" "main" {
  aws_service_name = "ecs.amazonaws.com"
}

resource "aws_vpc" "main" {
  cidr_block = "10.0.0.0/16"
}

resource "aws_vpc" "ipam" {
  ipv4_ipam_pool_id   = "ipam-pool-0123456789abcdef0"
  ipv4_netmask_length = 20
}

resource "aws_vpc_ipv4_cidr_block_association" "main" {
  vpc_id     = aws_vpc.main.id
  cidr_block = "10.1.0.0/16"
}

resource "aws_subnet" "main" {
  vpc_id     = aws_vpc.main.id
  cidr_block = "10.0.0.0/24"

  availability_zone_id = "use1-az1"
}

resource "aws_default_vpc" "main" {}

resource "aws_route" "peering" {
  route_table_id            = aws_vpc.main.main_route_table_id
  destination_cidr_block    = "10.9.0.0/16"
  vpc_peering_connection_id = "pcx-0123456789abcdef0"
}

resource "aws_lb" "dualstack" {
  subnets         = [aws_subnet.main.id]
  ip_address_type = "dualstack"
}

resource "aws_lb_target_group" "lambda" {
  target_type = "lambda"
}

resource "aws_lb_target_group" "tcp" {
  for_each           = toset(["true", "false"])
  vpc_id             = aws_vpc.main.id
  protocol           = "TCP"
  port               = 80
  preserve_client_ip = each.key
}

resource "aws_iam_role" "main" {
  for_each             = { main = null, bounded = "arn:aws:iam::aws:policy/AdministratorAccess" }
  name                 = each.key
  permissions_boundary = each.value
  assume_role_policy   = jsonencode({ Version = "2012-10-17", Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ecs-tasks.amazonaws.com" } }] })
}

resource "aws_iam_user" "main" {
  name = "main"
}

resource "aws_iam_user_policy_attachment" "main" {
  for_each   = toset(["AmazonECS_FullAccess", "AmazonSSMManagedInstanceCore", "AmazonRedshiftFullAccess", "AWSDenyAll"])
  user       = aws_iam_user.main.name
  policy_arn = "arn:aws:iam::aws:policy/${each.key}"
}

resource "aws_ecs_task_definition" "main" {
  family                = "main"
  container_definitions = jsonencode([{ name = "app", image = "app", memory = 64 }])
}

resource "aws_ecs_service" "controller" {
  for_each        = toset(["ECS", "CODE_DEPLOY"])
  name            = each.key
  task_definition = aws_ecs_task_definition.main.arn
  deployment_controller {
    type = each.key
  }
}

resource "aws_ecs_service" "old_platform" {
  name             = "old"
  task_definition  = aws_ecs_task_definition.main.arn
  platform_version = "1.3.0"
}

resource "aws_route53_zone" "main" {
  name = "example.test"
}

resource "aws_route53_record" "weighted" {
  zone_id        = aws_route53_zone.main.id
  name           = "www"
  type           = "A"
  ttl            = 60
  records        = ["192.0.2.1"]
  set_identifier = "one"
  weighted_routing_policy {
    weight = 1
  }
}

resource "aws_kms_key" "main" {
  multi_region = true
}

resource "aws_kms_ciphertext" "main" {
  key_id    = aws_kms_key.main.id
  plaintext = "text"
}

resource "aws_secretsmanager_secret" "main" {
  kms_key_id = aws_kms_key.main.id
}

resource "aws_secretsmanager_secret" "replicated" {
  replica {
    region = "eu-west-1"
  }
}

resource "aws_sns_topic" "main" {}

resource "aws_sns_topic" "fifo" {
  fifo_topic = true
}

resource "aws_sns_topic_subscription" "main" {
  for_each  = { sqs = "arn:aws:sqs:us-east-1:000000000000:main", sms = "+15555550100" }
  topic_arn = aws_sns_topic.main.arn
  protocol  = each.key
  endpoint  = each.value
}

resource "aws_cloudwatch_log_group" "main" {
  for_each        = toset(["STANDARD", "INFREQUENT_ACCESS", "DELIVERY"])
  log_group_class = each.key
}

resource "aws_cloudwatch_metric_alarm" "main" {
  for_each            = { plain = 1, percentile = 1, trimmed = 1, week = 168 }
  alarm_name          = each.key
  namespace           = "AWS/RDS"
  metric_name         = "CPUUtilization"
  statistic           = contains(["percentile", "trimmed"], each.key) ? null : "Average"
  extended_statistic  = lookup({ percentile = "p99", trimmed = "tm90" }, each.key, null)
  period              = 3600
  evaluation_periods  = each.value
  comparison_operator = "GreaterThanThreshold"
}

resource "aws_cloudwatch_event_rule" "main" {
  schedule_expression = "rate(1 day)"
}

resource "aws_cloudwatch_event_target" "topic" {
  rule = aws_cloudwatch_event_rule.main.name
  arn  = aws_sns_topic.main.arn
}

resource "aws_cloudwatch_event_target" "lambda" {
  rule = aws_cloudwatch_event_rule.main.name
  arn  = "arn:aws:lambda:us-east-1:000000000000:function:main"
}

resource "aws_scheduler_schedule" "database" {
  schedule_expression = "rate(1 day)"
  flexible_time_window {
    mode = "OFF"
  }
  target {
    arn      = "arn:aws:scheduler:::aws-sdk:rds:stopDBInstance"
    role_arn = local.role
  }
}

resource "aws_appautoscaling_target" "table" {
  service_namespace  = "dynamodb"
  scalable_dimension = "dynamodb:table:ReadCapacityUnits"
  resource_id        = "table/main"
  min_capacity       = 1
  max_capacity       = 2
}
